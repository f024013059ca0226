//go:build !unix

package config

// maxFiles returns 0, because this system has no open file limit to query.
func maxFiles() int { return 0 }
