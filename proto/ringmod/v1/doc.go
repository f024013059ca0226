// Package ringmodv1 defines the gRPC API used between cluster members and by the admin commands.
// Nodes also serve the standard gRPC health service.
//
// Members of the current and the previous release must interoperate. A removed field is reserved,
// so that its number and name are never reused, which `make breaking` enforces. A receiver treats an unknown enum
// value in the safest way, and a sender uses a new capability only after the peer advertises it in
// Member.features.
//
// The .proto files are the source of the .pb.go files. Run `make generate` after editing them.
package ringmodv1
