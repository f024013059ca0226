//go:build !unix

package daemon

// maxFiles returns 0, because this system has no open file limit to query.
func maxFiles() int { return 0 }
