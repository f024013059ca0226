// Package source groups the code that requests files from outside the cluster, and protects and assesses those
// sources: the proxy client, the checksum database, the limits for each host, and the records of failures.
//
// Both roles use it, because a gateway that reaches no node fetches for itself. Version control is in node/direct.
package source
