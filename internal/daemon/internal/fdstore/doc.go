// Package fdstore keeps a listening socket open across restarts, in systemd's file descriptor store.
package fdstore
