// Package sys groups the code that deals with the operating system: files, processes, sockets and memory. Its
// packages do not depend on modules or placement.
package sys
