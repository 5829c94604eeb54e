//! This library is empty. The package exists only for its tests.
