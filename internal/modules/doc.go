// Package modules groups the formats and rules of Go modules, and the decisions about a module's content,
// privacy and absence. Its packages call no other member; their callers gather the evidence.
package modules
