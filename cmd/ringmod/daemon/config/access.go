package config

import "os"

func (o *Options) resolveSharedFiles() {
	if MeansCluster(o.AuthFile) {
		o.AuthFile, o.RequireTokens = "", true
	}
	if MeansCluster(o.RulesFile) {
		o.RulesFile, o.RequireRules = "", true
	}
}

// HasLocalClients reports whether a request from this machine may be taken for its owner's. That is not so behind a
// reverse proxy, or for a service, which has its own account.
func (o *Options) HasLocalClients() bool {
	return o.Public == nil && len(o.Trusted) == 0 && !isSystemService()
}

// MeansCluster reports whether a value of --auth-file or --rules stands for the file of the shared settings.
// A local file with the same name takes precedence.
func MeansCluster(value string) bool {
	if value != "cluster" {
		return false
	}
	info, err := os.Lstat(value)
	return err != nil || info.IsDir()
}
