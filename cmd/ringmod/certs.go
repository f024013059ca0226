package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ringmod/ringmod/cmd/ringmod/internal/operate"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sysfile"
)

// Files of a folder made by certs, beside a pair for each member and operator.
const (
	caFile     = "ca.pem"
	caKeyFile  = "ca-key.pem"
	gossipFile = "gossip.key"
)

const defaultCluster = "ringmod"

func certsCommand() *cobra.Command {
	c := &certs{}
	cmd := &cobra.Command{
		Use:   "certs DIR",
		Short: "Generate a CA, mTLS certificates and a gossip key",
		Long: `Generate the files that secure a cluster, in DIR:

  ca.pem, ca-key.pem             private CA
  node-n1.pem, node-n1-key.pem   certificate and key, one pair per member or operator
  gossip.key                     gossip encryption key

Existing files are reused; --renew reissues the specified certificates. Each member
needs its own certificate and key, ca.pem and gossip.key, and reloads them without a
restart. Anyone who has ca-key.pem can impersonate any member, so do not store it on
cluster machines.

--folders also creates a directory for each member (DIR/n1), with the file names that
the systemd units expect. Copy its contents to /etc/ringmod on that member's machine.`,
		Example: "  ringmod certs certs --node n1 --node n2 --node n3 --gateway g1 --operator me\n" +
			"  ringmod certs certs --node n4\n" +
			"  ringmod certs certs --node n1 --renew\n" +
			"  ringmod certs certs --node n1 --node n2 --folders && scp certs/n1/* root@n1.example.com:/etc/ringmod/",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 || args[0] == "" {
				return settings.Usagef("specify one directory: ringmod certs DIR")
			}
			c.dir = args[0]
			return c.make(cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&c.cluster, "cluster", defaultCluster, "cluster `name`")
	flags.Var(settings.Words(&c.nodes), "node", "issue a certificate for the node with this `ID` (repeatable)")
	flags.Var(settings.Words(&c.gateways), "gateway", "issue a certificate for the gateway with this `ID` (repeatable)")
	flags.Var(settings.Words(&c.operators), "operator", "issue a certificate for the operator with this `name` (repeatable)")
	flags.BoolVar(&c.renew, "renew", false, "reissue certificates that already exist")
	flags.BoolVar(&c.folders, "folders", false, "also create a directory for each member with its files for /etc/ringmod")
	return cmd
}

// certs makes the files of a cluster. It looks at all there is before it writes
// anything.
type certs struct {
	dir, cluster               string
	nodes, gateways, operators []string
	renew, folders             bool

	files  []file
	report operate.Table
}

// file is one to write.
type file struct {
	name string
	data []byte
	mode fs.FileMode
}

func (c *certs) make(out io.Writer) error {
	bearers, err := c.bearers()
	if err != nil {
		return settings.Usagef("%w", err)
	}
	ca, err := c.authority()
	if err != nil {
		return err
	}
	for _, bearer := range bearers {
		if err := c.certificate(ca, bearer); err != nil {
			return err
		}
	}
	if err := c.gossipKey(); err != nil {
		return err
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	for _, f := range c.files {
		if err := sysfile.WriteAtomic(c.path(f.name), f.data, f.mode); err != nil {
			return fmt.Errorf("writing %s: %w", c.path(f.name), err)
		}
	}
	if c.folders {
		for _, bearer := range bearers {
			if err := c.folder(bearer); err != nil {
				return err
			}
		}
	}
	c.report.Print(out, "")
	if len(bearers) == 0 {
		fmt.Fprintf(out, "\nNo certificates were requested. Use --node, --gateway or --operator to issue them.\n")
		return nil
	}
	fmt.Fprint(out, "\nUse the certificates with these flags:\n")
	for _, bearer := range bearers {
		fmt.Fprintf(out, "  ringmod %s\n", c.flags(bearer))
	}
	return nil
}

// folder gives a member a folder with the names of files that its unit has. The group that gets it may
// read all: /etc/ringmod hands its own one on.
func (c *certs) folder(of identity.Identity) error {
	if of.Role == identity.Operator {
		return nil
	}
	dir := c.path(of.ID)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	role := string(of.Role)
	files := [][2]string{{caFile, caFile}, {certFile(of), role + ".pem"}, {keyFile(of), role + "-key.pem"}}
	if of.Role == identity.Node {
		files = append(files, [2]string{gossipFile, gossipFile})
	}
	for _, names := range files {
		data, err := textfile.PEM.ReadFile(c.path(names[0]))
		if err != nil {
			return err
		}
		if err := sysfile.WriteAtomic(filepath.Join(dir, names[1]), data, 0o640); err != nil {
			return fmt.Errorf("writing %s: %w", filepath.Join(dir, names[1]), err)
		}
	}
	c.tell("created", of.ID, "/etc/ringmod files for "+of.String())
	return nil
}

func (c *certs) bearers() ([]identity.Identity, error) {
	var bearers []identity.Identity
	members := map[string]bool{}
	for _, each := range []struct {
		role identity.Role
		ids  []string
	}{{identity.Node, c.nodes}, {identity.Gateway, c.gateways}, {identity.Operator, c.operators}} {
		for _, id := range each.ids {
			bearer := identity.Identity{Cluster: c.cluster, Role: each.role, ID: id}
			if err := bearer.Check(); err != nil {
				return nil, err
			}
			if strings.HasSuffix(id, "-key") {
				return nil, fmt.Errorf("%s: an ID must not end in -key, because its certificate file could overwrite a key file", bearer)
			}
			if slices.Contains(bearers, bearer) || each.role != identity.Operator && members[id] {
				return nil, fmt.Errorf("%s: duplicate ID", bearer)
			}
			members[id] = members[id] || each.role != identity.Operator
			bearers = append(bearers, bearer)
		}
	}
	return bearers, nil
}

func certFile(of identity.Identity) string { return string(of.Role) + "-" + of.ID + ".pem" }
func keyFile(of identity.Identity) string  { return string(of.Role) + "-" + of.ID + "-key.pem" }

func (c *certs) authority() (*identity.CA, error) {
	cert, key, err := c.readPair(caFile, caKeyFile)
	if err != nil {
		return nil, err
	}
	verb := "kept"
	var ca *identity.CA
	if cert != nil {
		if ca, err = identity.ReadCA(c.path(caFile), cert, c.path(caKeyFile), key); err != nil {
			return nil, err
		}
		if of := ca.Cluster(); of != "" && of != c.cluster {
			return nil, settings.Usagef("%s is the CA of cluster %s, not %s: use --cluster %s or another directory", c.path(caFile), of, c.cluster, of)
		}
	} else {
		verb = "created"
		if ca, err = identity.NewCA(c.cluster); err != nil {
			return nil, settings.Usagef("%w", err)
		}
		if cert, key, err = ca.PEM(); err != nil {
			return nil, err
		}
		c.add(file{caFile, cert, 0o644}, file{caKeyFile, key, 0o600})
	}
	c.tell(verb, caFile, "CA of cluster "+c.cluster+", expires "+day(ca.Expires()))
	c.tell(verb, caKeyFile, "CA private key; do not copy it to members")
	return ca, nil
}

// certificate keeps the one of a bearer if it is good, or makes one.
func (c *certs) certificate(ca *identity.CA, bearer identity.Identity) error {
	cert, _, err := c.readPair(certFile(bearer), keyFile(bearer))
	verb := "renewed"
	switch {
	case c.renew && cert != nil:
	case err != nil && !c.renew:
		return fmt.Errorf("%w, or use --renew to reissue both", err)
	case cert != nil:
		config := identity.Config{Cert: c.path(certFile(bearer)), Key: c.path(keyFile(bearer)), CA: c.path(caFile), Self: bearer}
		kept, err := identity.Open(config)
		if err != nil {
			return fmt.Errorf("%w (use --renew to reissue it)", err)
		}
		c.tell("kept", certFile(bearer), bearer.String()+", expires "+day(kept.Expires()))
		return nil
	default:
		verb = "created"
	}
	cert, key, err := ca.Issue(bearer)
	if err != nil {
		return err
	}
	c.add(file{keyFile(bearer), key, 0o600}, file{certFile(bearer), cert, 0o644})
	c.tell(verb, certFile(bearer), bearer.String()+", valid for one year, key in "+keyFile(bearer))
	return nil
}

func (c *certs) gossipKey() error {
	_, err := os.Lstat(c.path(gossipFile))
	switch {
	case err == nil:
		c.tell("kept", gossipFile, "gossip key, shared by all members")
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // never fails, by its documentation
	c.add(file{gossipFile, []byte(base64.StdEncoding.EncodeToString(key) + "\n"), 0o600})
	c.tell("created", gossipFile, "gossip key, shared by all members")
	return nil
}

// readPair returns two files that go together, nil if neither is there.
func (c *certs) readPair(certName, keyName string) (cert, key []byte, err error) {
	cert, certErr := textfile.PEM.ReadFile(c.path(certName))
	key, keyErr := textfile.PEM.ReadFile(c.path(keyName))
	noCert, noKey := errors.Is(certErr, fs.ErrNotExist), errors.Is(keyErr, fs.ErrNotExist)
	switch {
	case noCert && noKey:
		return nil, nil, nil
	case noCert || noKey:
		there, missing := keyName, certName
		if noKey {
			there, missing = certName, keyName
		}
		return nil, nil, fmt.Errorf("%s exists but %s is missing: restore it", c.path(there), missing)
	}
	return cert, key, errors.Join(certErr, keyErr)
}

func (c *certs) path(name string) string      { return filepath.Join(c.dir, name) }
func (c *certs) add(files ...file)            { c.files = append(c.files, files...) }
func (c *certs) tell(verb, name, what string) { c.report.Row(verb, c.path(name), what) }

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }

// flags returns a command with the flags that name the files.
func (c *certs) flags(bearer identity.Identity) string {
	command := []string{"status"}
	if bearer.Role != identity.Operator {
		command = []string{string(bearer.Role), "--node-id", bearer.ID}
	}
	if c.cluster != defaultCluster {
		command = append(command, "--cluster", c.cluster)
	}
	command = append(command, "--peer-ca", c.path(caFile), "--peer-cert", c.path(certFile(bearer)), "--peer-key", c.path(keyFile(bearer)))
	if bearer.Role != identity.Operator {
		command = append(command, "--gossip-key-file", c.path(gossipFile))
	}
	return strings.Join(command, " ")
}
