// Package baddisk provides a disk that tests can make fail, hang and recover. It is a FUSE file system
// backed by a directory, and requires Linux, /dev/fuse and permission to mount.
package baddisk
