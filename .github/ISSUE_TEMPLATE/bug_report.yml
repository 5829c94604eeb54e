name: Bug report
description: The lock, the macro, lockctl or the manual does something wrong.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        **Don't paste a URL with its password**, such as your `LOCK_URL` or `DATABASE_URL`, because this report is public. Also check logs for host names, and for personal data in keys.

        Send a vulnerability to the repository's private reports instead.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include your attribute, the error or the log with `lockruntime=info`, and the steps that reproduce it.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `cargo tree -p lockruntime --depth 0`.
    validations:
      required: true
  - type: input
    id: backend
    attributes:
      label: Backend
      description: The server and its version, and any managed service, proxy or pooler.
      placeholder: Redis 7.2 with Sentinel, or PostgreSQL 16 behind PgBouncer
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of lockctl doctor
      description: |
        Install it with `cargo install --locked --git URL lockruntime --features cli`, where `URL` is this repository's address, and run `lockctl doctor` with your service's `LOCK_URL`. Paste only the output, without the URL. Skip this if no server is involved.
      render: text
