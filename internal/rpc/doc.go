// Package rpc groups the connections between members, their wire protocol, and the keys and certificates that
// secure them. A gRPC service belongs to the package of its feature.
package rpc
