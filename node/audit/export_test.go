package audit

// AuditDue runs one background round.
var AuditDue = (*Auditor).auditDue
