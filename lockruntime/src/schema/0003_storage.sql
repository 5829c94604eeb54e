
-- ---- the storage
