rules:
  - modules: example.com/old/lib
    versions: "<v1.4.0"
    deny: Leaks credentials. Use v1.4.0 or later.
  - modules: [example.com/corp, "!example.com/corp/lab"]
    allow: true
    min-age: 36h
  - modules: "*"
    min-age: 7d
    vulnerable: deny
exceptions:
  - modules: example.com/old/lib
    versions: v1.3.0
    reason: Migration in progress.
    expires: 2030-01-31
