package harness

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/credentials"

	"github.com/ringmod/ringmod/internal/rpc/autokey"
	"github.com/ringmod/ringmod/internal/rpc/clusterkey"
	"github.com/ringmod/ringmod/internal/rpc/identity"
)

// Credentials returns the gRPC credentials of an admin command without flags: the automatic keys that the
// test's servers have created, or plaintext for a server without mTLS. dial must reach the server.
func Credentials(t testing.TB, dial func(ctx context.Context, network, addr string) (net.Conn, error)) credentials.TransportCredentials {
	t.Helper()
	var candidates []*identity.Credentials
	if keys, err := autokey.Read(autokey.Files()[0]); err == nil {
		creds, err := identity.OpenAutomatic(keys.Set[clusterkey.Operator], "test", nil)
		if err != nil {
			t.Fatal(err)
		}
		candidates = append(candidates, creds)
	}
	return identity.NewNegotiator(candidates, dial)
}

// shareAutomaticKeys lets admin commands with their own configuration directory operate the test's servers.
func shareAutomaticKeys(t testing.TB, configHome string) {
	t.Helper()
	dir := filepath.Join(configHome, "ringmod")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Symlink(autokey.Files()[0], filepath.Join(dir, autokey.FileName))); err != nil {
		t.Fatal(err)
	}
}
