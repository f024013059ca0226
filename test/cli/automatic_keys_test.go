package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/ringmod/ringmod/internal/rpc/autokey"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// keylessAccount stands for an account: it has a configuration directory that other tests do not read.
type keylessAccount struct {
	t   *testing.T
	dir string
}

func newKeylessAccount(t *testing.T) keylessAccount {
	t.Helper()
	return keylessAccount{t, t.TempDir()}
}

func (a keylessAccount) env() []string { return []string{"XDG_CONFIG_HOME=" + a.dir} }

func (a keylessAccount) keyFile() string { return filepath.Join(a.dir, "ringmod", autokey.FileName) }

func (a keylessAccount) serve(dataDir string, flags ...string) *harness.Process {
	a.t.Helper()
	return harness.ServeEnv(a.t, a.env(), append([]string{"--data-dir", dataDir, "--offline"}, flags...)...)
}

func (a keylessAccount) gateway(flags ...string) *harness.Process {
	a.t.Helper()
	return harness.Start(a.t, a.env(), append([]string{
		"gateway", "--offline", "--http-addr", "127.0.0.1:0", "--admin-addr", "127.0.0.1:0", "--gossip-addr", "127.0.0.1:0",
	}, flags...)...)
}

// want runs a command against p, and returns its output.
func (a keylessAccount) want(exit int, p *harness.Process, args ...string) string {
	a.t.Helper()
	got, stdout, stderr := harness.Run(a.t, a.env(), append(args, "--addr", p.GRPC)...)
	if got != exit {
		a.t.Fatalf("%v: exit status %d, want %d:\n%s%s", args, got, exit, stdout, stderr)
	}
	return stdout + stderr
}

func TestOnlyItsOwnAccountOperatesAServerWithoutKeys(t *testing.T) {
	t.Parallel()
	owner, other := newKeylessAccount(t), newKeylessAccount(t)
	p := owner.serve(t.TempDir(), "--cluster", "Any_name")
	owner.want(0, p, "changes")
	other.want(1, p, "changes")
	other.serve(t.TempDir()) // now it has keys of its own
	if text := other.want(1, p, "changes"); strings.Count(text, "\n") != 1 || !strings.Contains(text, "--cluster-key-file") {
		t.Errorf("got %q, want one line with the fix", text)
	}
	other.want(0, p, "changes", "--cluster-key-file", owner.keyFile())

	conn, err := grpc.NewClient(p.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := ringmodv1.NewAdminServiceClient(conn).Status(t.Context(), &ringmodv1.StatusRequest{}); status.Code(err) != codes.Unavailable {
		t.Errorf("without TLS: got %v, want %v", err, codes.Unavailable)
	}
}

func TestStatusReportsNoAutomaticKeys(t *testing.T) {
	t.Parallel()
	p := harness.Serve(t, "--data-dir", t.TempDir(), "--offline")
	r, err := ringmodv1.NewAdminServiceClient(p.Conn()).Status(t.Context(), &ringmodv1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if certs := r.GetMembers()[0].GetReport().GetCertificates(); len(certs) > 0 || len(r.GetRotations()) > 0 {
		t.Errorf("got the certificates %v and the rotations %v, want none", certs, r.GetRotations())
	}
}

func TestOnlyMembersOfTheSameAccountJoinWithoutKeys(t *testing.T) {
	t.Parallel()
	owner, other := newKeylessAccount(t), newKeylessAccount(t)
	p := owner.serve(t.TempDir())
	plain := other.serve(t.TempDir(), "--insecure")
	for _, seed := range [][]string{{"--join", p.Gossip}, {"--view-from", p.GRPC}} {
		owner.gateway(seed...).WaitReady(time.Minute)
	}
	for _, seed := range [][]string{{"--join", p.Gossip}, {"--view-from", p.GRPC}, {"--join", plain.Gossip}, {"--view-from", plain.GRPC}} {
		g := other.gateway(seed...)
		systest.Eventually(t, "an error that names the fix", func() bool { return strings.Contains(g.Log(), "--insecure") })
		if err := g.Knows(0, 0); err != nil {
			t.Errorf("%v: %v", seed, err)
		}
		g.Kill()
	}
}

func TestAutomaticKeysBindNeitherDataNorBackups(t *testing.T) {
	t.Parallel()
	owner, dataDir, backup := newKeylessAccount(t), t.TempDir(), filepath.Join(t.TempDir(), "backup")
	p := owner.serve(dataDir)
	p.WaitReady(time.Minute)
	owner.want(0, p, "backup", backup)
	p.Stop()
	if err := os.Remove(owner.keyFile()); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{dataDir, t.TempDir()} {
		p = owner.serve(dir)
		p.WaitReady(time.Minute)
		owner.want(0, p, "restore", backup)
	}
}

func TestInsecureServersAndCheckCreateNoKeys(t *testing.T) {
	t.Parallel()
	owner, other := newKeylessAccount(t), newKeylessAccount(t)
	p := owner.serve(t.TempDir(), "--insecure")
	if exit, _, stderr := harness.Run(t, slices.Concat(owner.env(), []string{"RINGMOD_OFFLINE=true"}), "check", "serve"); exit != 0 {
		t.Errorf("check: exit status %d: %s", exit, stderr)
	}
	owner.want(0, p, "changes")
	if _, err := os.Stat(owner.keyFile()); err == nil {
		t.Errorf("%s exists", owner.keyFile())
	}
	other.serve(t.TempDir())
	other.want(0, p, "changes") // its keys do not get in the way
}

func TestServerWithNoPlaceForKeysDoesNotStart(t *testing.T) {
	t.Parallel()
	exit, stdout, stderr := harness.Run(t, []string{"XDG_CONFIG_HOME=" + os.DevNull}, "gateway", "--offline", "--cache-dir", "off")
	if exit != 2 || stdout != "" || !strings.Contains(stderr, "--cache-dir") {
		t.Errorf("got exit status %d, %q and %q, want a usage error that names --cache-dir", exit, stdout, stderr)
	}
}
