package admincmd

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"syscall"

	"google.golang.org/grpc/credentials"

	"github.com/ringmod/ringmod/internal/rpc/autokey"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// automaticKeys holds the automatic keys that a command can read.
type automaticKeys struct {
	*identity.Negotiator

	unusable error // about the files that exist but could not be loaded
}

// UseAutomaticKeys makes a client without credentials try the automatic keys in files on loopback addresses.
// If ClusterKeyFile is such a file, it is the only one that is tried.
func (c *Client) UseAutomaticKeys(files ...string) {
	if c.PeerCert == "" && hasAutomaticKeys(c.ClusterKeyFile) {
		files = []string{c.ClusterKeyFile}
	} else if c.HasCredentials() {
		return
	}
	c.automatic = &automaticKeys{}
	var candidates []*identity.Credentials
	for _, file := range files {
		creds, err := openAutomatic(file)
		isAbsent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
		switch {
		case err == nil:
			candidates = append(candidates, creds)
		case !isAbsent && !errors.Is(err, fs.ErrPermission): // explainRefusal covers the files of other accounts
			c.automatic.unusable = errors.Join(c.automatic.unusable, err)
		}
	}
	c.automatic.Negotiator = identity.NewNegotiator(candidates, new(net.Dialer).DialContext)
}

func hasAutomaticKeys(file string) bool {
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return false
	}
	_, err := clusterkey.Read(file)
	return errors.Is(err, clusterkey.ErrAutomatic)
}

func openAutomatic(file string) (*identity.Credentials, error) {
	keys, err := autokey.Read(file)
	if err != nil {
		return nil, err
	}
	return identity.OpenAutomatic(keys.Set[clusterkey.Operator], operatorName(localUser()), nil)
}

func (c *Client) transportCredentials() (credentials.TransportCredentials, error) {
	if c.automatic != nil {
		return c.automatic.Negotiator, nil
	}
	creds, err := c.Credentials()
	return creds.Client("", 0), err
}

// explainRefusal returns the error for a server whose automatic keys the command lacks.
func (a *automaticKeys) explainRefusal(addr string) error {
	return errors.Join(fmt.Errorf("%s accepts commands only from the account that runs it: use that account (or sudo, for a service), "+
		"or set --cluster-key-file to the %s that its log names; if that file was deleted, restart the server; "+
		"to admit other accounts, give it keys from 'ringmod init'", addr, autokey.FileName), a.unusable)
}
