package audit

// AuditDue runs one round of the background audit.
var AuditDue = (*Auditor).auditDue
