version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
    # Every element says its unit and what its absence means.
    - COMMENTS
  disallow_comment_ignores: true
breaking:
  # Members of two releases share the wire format, and --json prints the field names.
  use:
    - WIRE_JSON
