// Package controlplane groups the packages that keep gateways in step with nodes, and handle a member that
// has lost contact: checking in, saving received purges and settings, refusing to serve when those are too
// old, and reporting obsolete seeds.
//
// They carry no module content. General mechanisms for calling and assessing members belong in
// internal/cluster.
package controlplane
