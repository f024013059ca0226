package main

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/rpc/autokey"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

// bindClient adds c's flags to cmd, and a PreRunE that reads the environment and validates c.
func bindClient(cmd *cobra.Command, c *admincmd.Client) *cobra.Command {
	read := bindConnection(cmd, c)
	cmd.Flags().BoolVar(&c.JSON, "json", false, "print output as JSON")
	cmd.PreRunE = func(*cobra.Command, []string) error { return read(func() {}) }
	return cmd
}

// bindConnection adds the flags for reaching a cluster. The returned function completes them from
// the environment and the profile, calls override and validates c.
func bindConnection(cmd *cobra.Command, c *admincmd.Client) (read func(override func()) error) {
	var profile string
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&c.Addr, "addr", "127.0.0.1:8082", "gRPC `host:port` of any node, or a comma-separated list; the first to respond is used; with a cluster key, the port is optional")
	flags.Var(settings.Path(&c.ClusterKeyFile), "cluster-key-file", "operator key `file` from 'ringmod init' (default: operator.key beside the profile, or else the automatic keys of a local server)")
	flags.Var(settings.Path(&profile), "profile", "YAML `file` with defaults for --addr and the credentials, or 'off' (default: ringmod/profile.yaml in the user's configuration directory)")
	flags.DurationVar(&c.Timeout, "timeout", 10*time.Second, "maximum time to wait for a response")
	flags.Var(settings.Path(&c.PeerCert), "peer-cert", "mTLS certificate `file` of an operator or member, instead of a cluster key")
	flags.Var(settings.Path(&c.PeerKey), "peer-key", "private key `file` for --peer-cert")
	flags.Var(settings.Path(&c.PeerCA), "peer-ca", "CA certificate `file` for verifying members")
	return func(override func()) error {
		c.Out, c.ErrOut = cmd.OutOrStdout(), cmd.ErrOrStderr()
		origins, err := completeFlags(cmd)
		if err != nil {
			return err
		}
		c.Origins = origins
		dropUnusedDefaults(flags, origins)
		if err := readProfile(profile, flags, origins, c); err != nil {
			return settings.Usagef("%w", err)
		}
		override()
		c.UseAutomaticKeys(autokey.Files()...)
		return origins.Explain(c.Check())
	}
}

// dropUnusedDefaults lets a service unit or an image name default files for both kinds of
// credentials, and ignores the kind that is missing. If both are, the key is kept for the error.
func dropUnusedDefaults(flags *pflag.FlagSet, origins *settings.Origins) {
	missing := func(name string) bool { return origins.IsDefault(name) && !mayExist(flags.Lookup(name).Value.String()) }
	drop := func(names ...string) {
		for _, name := range names {
			if origins.IsDefault(name) {
				f := flags.Lookup(name)
				_ = f.Value.Set("") // a path can be empty
				f.Changed = false
			}
		}
	}
	if missing("cluster-key-file") && !missing("peer-cert") {
		drop("cluster-key-file")
	}
	if flags.Lookup("cluster-key-file").Value.String() == "" {
		return
	}
	if missing("peer-cert") {
		drop("peer-cert", "peer-key", "peer-ca")
	}
	if missing("gossip-key-file") {
		drop("gossip-key-file")
	}
}

// mayExist returns false only if file is known to be missing.
func mayExist(file string) bool {
	_, err := os.Stat(file)
	return !errors.Is(err, fs.ErrNotExist)
}

// defaultProfile returns the path of the user's profile.
func defaultProfile() (string, error) {
	dir, err := os.UserConfigDir()
	return filepath.Join(dir, "ringmod", "profile.yaml"), err
}

// readProfile completes c from a profile, or from the default one if file is empty. Credentials from
// a flag or variable replace all those of the profile, because they may be for another cluster.
func readProfile(file string, flags *pflag.FlagSet, origins *settings.Origins, c *admincmd.Client) error {
	required := file != ""
	if !required {
		var err error
		if file, err = defaultProfile(); err != nil {
			file = "off" // the user has no home directory
		}
	}
	if file == "off" {
		return nil
	}
	use, ignore := []string{"addr"}, []string{"cluster-key-file", "peer-cert", "peer-key", "peer-ca"}
	files := []*string{&c.ClusterKeyFile, &c.PeerCert, &c.PeerKey, &c.PeerCA}
	if c.HasCredentials() {
		files = nil
	} else {
		use, ignore = append(use, ignore...), nil
	}
	if _, err := os.Stat(file); err == nil || required {
		before := *c
		if err := origins.FromProfile(flags, use, ignore, file); err != nil {
			return err
		}
		if c.Addr != before.Addr || c.HasCredentials() != before.HasCredentials() {
			c.Profile = file
		}
	}
	for _, name := range files {
		if *name != "" && !filepath.IsAbs(*name) {
			*name = filepath.Join(filepath.Dir(file), *name)
		}
	}
	key := filepath.Join(filepath.Dir(file), "operator.key")
	if _, err := os.Stat(key); err == nil && !c.HasCredentials() {
		c.ClusterKeyFile, c.Profile = key, cmp.Or(c.Profile, key)
	}
	return nil
}

// saveProfile writes the default profile unless there is one, and adds the outcome to report. It
// reports whether the profile now has the given values.
func saveProfile(report *admincmd.Table, addrs []string, keyFile string) (bool, error) {
	file, err := defaultProfile()
	if err != nil {
		return false, err
	}
	if keyFile, err = filepath.Abs(keyFile); err != nil {
		return false, err
	}
	text, err := yaml.Marshal(map[string]string{"addr": strings.Join(addrs, ","), "cluster-key-file": keyFile})
	if err != nil {
		return false, err
	}
	if mayExist(file) {
		old, err := os.ReadFile(file)
		same, description := err == nil && string(old) == string(text), "your profile, for admin commands"
		if !same {
			description = "your profile has other settings; delete it and run this command again to replace them"
		}
		report.Row("kept", file, description)
		return same, nil
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return false, err
	}
	report.Row("created", file, "your profile, for admin commands")
	return true, sysfile.WriteAtomic(file, text, 0o600)
}
