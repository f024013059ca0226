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

	"github.com/ringmod/ringmod/cmd/ringmod/internal/admincmd"
	"github.com/ringmod/ringmod/internal/config/settings"
	"github.com/ringmod/ringmod/internal/config/textfile"
	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/sys/sysfile"
)

const (
	caFile     = "ca.pem"
	caKeyFile  = "ca-key.pem"
	gossipFile = "gossip.key"
)

const defaultCluster = "ringmod"

func certsCommand() *cobra.Command {
	c := &certGenerator{}
	cmd := &cobra.Command{
		Use:   "certs DIR",
		Short: "Generate a CA, mTLS certificates and a gossip key",
		Long: `Generate certificate files for each member of a cluster, in DIR. For a new cluster, prefer
'ringmod init', whose keys need no renewal.

  ca.pem, ca-key.pem             private CA
  node-n1.pem, node-n1-key.pem   certificate and key, one pair per member or operator
  gossip.key                     gossip encryption key

Existing files are reused; --renew reissues the specified certificates. Each member
needs its own certificate and key, ca.pem and gossip.key, and reloads them without a
restart. Anyone who has ca-key.pem can impersonate any member, so do not store it on
cluster machines.

--folders also creates a directory for each member (DIR/n1), with the file names that
the systemd units ringmod-node and ringmod-gateway expect. Copy its contents to
/etc/ringmod on that member's machine. Directories that already exist are updated
even without --folders.`,
		Example: "  ringmod certs certs --node n1 --node n2 --node n3 --gateway g1 --operator me\n" +
			"  ringmod certs certs --node n4\n" +
			"  ringmod certs certs --node n1 --renew\n" +
			"  ringmod certs certs --node n1 --node n2 --folders && scp certs/n1/* root@n1.example.com:/etc/ringmod/",
		Args: requireOne("directory: %s DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			c.dir = args[0]
			return c.generate(cmd.OutOrStdout())
		},
	}
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&c.cluster, "cluster", defaultCluster, "cluster `name`")
	flags.Var(settings.Words(&c.nodes), "node", "issue a certificate for the node with this `ID` (repeatable)")
	flags.Var(settings.Words(&c.gateways), "gateway", "issue a certificate for the gateway with this `ID` (repeatable)")
	flags.Var(settings.Words(&c.operators), "operator", "issue a certificate for the operator with this `name` (repeatable)")
	flags.BoolVar(&c.renew, "renew", false, "reissue certificates that already exist")
	flags.BoolVar(&c.memberDirs, "folders", false, "also create a directory for each member with its files for /etc/ringmod")
	return cmd
}

// certGenerator implements the certs command. It checks existing files before it writes any.
type certGenerator struct {
	dir, cluster               string
	nodes, gateways, operators []string
	renew, memberDirs          bool

	pending []pendingFile
	report  admincmd.Table
}

type pendingFile struct {
	name string
	data []byte
	mode fs.FileMode
}

func (c *certGenerator) generate(out io.Writer) error {
	idents, err := c.identities()
	if err != nil {
		return settings.Usagef("%w", err)
	}
	ca, err := c.ensureCA()
	if err != nil {
		return err
	}
	for _, ident := range idents {
		if err := c.ensureCertificate(ca, ident); err != nil {
			return err
		}
	}
	if err := c.ensureGossipKey(); err != nil {
		return err
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	for _, f := range c.pending {
		if err := sysfile.WriteAtomic(c.path(f.name), f.data, f.mode); err != nil {
			return fmt.Errorf("writing %s: %w", c.path(f.name), err)
		}
	}
	for _, ident := range idents {
		if err := c.writeMemberDir(ident); err != nil {
			return err
		}
	}
	c.report.Print(out, "")
	if len(idents) == 0 {
		fmt.Fprintf(out, "\nNo certificates were requested. Use --node, --gateway or --operator to issue them.\n")
		return nil
	}
	fmt.Fprint(out, "\nUse the certificates with these flags:\n")
	for _, ident := range idents {
		fmt.Fprintf(out, "  ringmod %s\n", c.exampleCommand(ident))
	}
	return nil
}

// writeMemberDir copies a member's files to DIR/ID, under the names that its systemd unit expects.
// They are group-readable so that the service can read them in /etc/ringmod. Operators are skipped,
// and without --folders so are members that have no such directory.
func (c *certGenerator) writeMemberDir(ident identity.Identity) error {
	dir, role, verb := c.path(ident.ID), string(ident.Role), "updated"
	if _, err := os.Stat(filepath.Join(dir, role+".pem")); err != nil {
		verb = "created"
	}
	if ident.Role == identity.Operator || verb == "created" && !c.memberDirs {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	files := [][2]string{{caFile, caFile}, {certFile(ident), role + ".pem"}, {keyFile(ident), role + "-key.pem"}}
	if ident.Role == identity.Node {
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
	c.addRow(verb, ident.ID, "/etc/ringmod files for "+ident.String())
	return nil
}

func (c *certGenerator) identities() ([]identity.Identity, error) {
	var idents []identity.Identity
	members := map[string]bool{}
	for _, group := range []struct {
		role identity.Role
		ids  []string
	}{{identity.Node, c.nodes}, {identity.Gateway, c.gateways}, {identity.Operator, c.operators}} {
		for _, id := range group.ids {
			ident := identity.Identity{Cluster: c.cluster, Role: group.role, ID: id}
			if err := ident.Check(); err != nil {
				return nil, err
			}
			if strings.HasSuffix(id, "-key") {
				return nil, fmt.Errorf("%s: an ID must not end in -key, because its certificate file could overwrite a key file", ident)
			}
			if slices.Contains(idents, ident) || group.role != identity.Operator && members[id] {
				return nil, fmt.Errorf("%s: duplicate ID", ident)
			}
			members[id] = members[id] || group.role != identity.Operator
			idents = append(idents, ident)
		}
	}
	return idents, nil
}

func certFile(ident identity.Identity) string { return string(ident.Role) + "-" + ident.ID + ".pem" }

func keyFile(ident identity.Identity) string { return string(ident.Role) + "-" + ident.ID + "-key.pem" }

func (c *certGenerator) ensureCA() (*identity.CA, error) {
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
		if caCluster := ca.Cluster(); caCluster != "" && caCluster != c.cluster {
			return nil, settings.Usagef("%s is the CA of cluster %s, not %s: use --cluster %s or another directory", c.path(caFile), caCluster, c.cluster, caCluster)
		}
	} else {
		verb = "created"
		if ca, err = identity.NewCA(c.cluster); err != nil {
			return nil, settings.Usagef("%w", err)
		}
		if cert, key, err = ca.PEM(); err != nil {
			return nil, err
		}
		c.add(pendingFile{caFile, cert, 0o644}, pendingFile{caKeyFile, key, 0o600})
	}
	c.addRow(verb, caFile, "CA of cluster "+c.cluster+", expires "+formatDate(ca.Expires()))
	c.addRow(verb, caKeyFile, "CA private key; do not copy it to members")
	return ca, nil
}

func (c *certGenerator) ensureCertificate(ca *identity.CA, ident identity.Identity) error {
	cert, _, err := c.readPair(certFile(ident), keyFile(ident))
	verb := "renewed"
	switch {
	case c.renew && cert != nil:
	case err != nil && !c.renew:
		return fmt.Errorf("%w, or use --renew to reissue both", err)
	case cert != nil:
		config := identity.Config{Cert: c.path(certFile(ident)), Key: c.path(keyFile(ident)), CA: c.path(caFile), Self: ident}
		kept, err := identity.Open(config)
		if err != nil {
			return fmt.Errorf("%w (use --renew to reissue it)", err)
		}
		c.addRow("kept", certFile(ident), ident.String()+", expires "+formatDate(kept.Expires()))
		return nil
	default:
		verb = "created"
	}
	cert, key, err := ca.Issue(ident)
	if err != nil {
		return err
	}
	c.add(pendingFile{keyFile(ident), key, 0o600}, pendingFile{certFile(ident), cert, 0o644})
	c.addRow(verb, certFile(ident), ident.String()+", valid for one year, key in "+keyFile(ident))
	return nil
}

func (c *certGenerator) ensureGossipKey() error {
	_, err := os.Lstat(c.path(gossipFile))
	switch {
	case err == nil:
		c.addRow("kept", gossipFile, "gossip key, shared by all members")
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	key := make([]byte, 32)
	_, _ = rand.Read(key) // documented to never fail
	c.add(pendingFile{gossipFile, []byte(base64.StdEncoding.EncodeToString(key) + "\n"), 0o600})
	c.addRow("created", gossipFile, "gossip key, shared by all members")
	return nil
}

// readPair reads a certificate and its key. It returns nils and no error if neither exists.
func (c *certGenerator) readPair(certName, keyName string) (cert, key []byte, err error) {
	cert, certErr := textfile.PEM.ReadFile(c.path(certName))
	key, keyErr := textfile.PEM.ReadFile(c.path(keyName))
	noCert, noKey := errors.Is(certErr, fs.ErrNotExist), errors.Is(keyErr, fs.ErrNotExist)
	switch {
	case noCert && noKey:
		return nil, nil, nil
	case noCert || noKey:
		present, missing := keyName, certName
		if noKey {
			present, missing = certName, keyName
		}
		return nil, nil, fmt.Errorf("%s exists but %s is missing: restore it", c.path(present), missing)
	}
	return cert, key, errors.Join(certErr, keyErr)
}

func (c *certGenerator) path(name string) string  { return filepath.Join(c.dir, name) }
func (c *certGenerator) add(files ...pendingFile) { c.pending = append(c.pending, files...) }
func (c *certGenerator) addRow(verb, name, description string) {
	c.report.Row(verb, c.path(name), description)
}

func formatDate(t time.Time) string { return t.UTC().Format(time.DateOnly) }

func (c *certGenerator) exampleCommand(ident identity.Identity) string {
	command := []string{"status"}
	if ident.Role != identity.Operator {
		command = []string{string(ident.Role), "--node-id", ident.ID}
	}
	if c.cluster != defaultCluster {
		command = append(command, "--cluster", c.cluster)
	}
	command = append(command, "--peer-ca", c.path(caFile), "--peer-cert", c.path(certFile(ident)), "--peer-key", c.path(keyFile(ident)))
	if ident.Role != identity.Operator {
		command = append(command, "--gossip-key-file", c.path(gossipFile))
	}
	return strings.Join(command, " ")
}
