// Package reaper lets a program be process 1 of a container without an init program.
//
// That process inherits all orphans, such as the transport helper that a failed git leaves. Each stays a zombie, and
// counts against the container's process limit, until process 1 waits for it.
package reaper
