package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ringmod/ringmod/test/harness"
	"github.com/ringmod/ringmod/test/harness/reserve"
	"github.com/ringmod/ringmod/test/internal/systest"
)

// mistake is a misconfigured command line. In args and want, DIR stands for a temporary directory,
// $FREE for an unused address, and $HTTP, $GRPC and $GOSSIP for the addresses of a running member.
type mistake struct {
	name, args string
	status     int    // exit status; 0 means that the process starts and logs the problem
	want       string // part of the error line, or of the log if status is 0
}

func mistakes() []mistake {
	return []mistake{
		{"port in use", "serve --http-addr $HTTP", 1, "--http-addr $HTTP is in use by another process; stop it or choose another address (port 0 picks a free port)"},
		{"address of another machine", "serve --http-addr 192.0.2.1:8080", 1, "--http-addr 192.0.2.1:8080 is not an address of this machine: use one of its addresses, or :PORT for all"},
		{"directory in use", "node --data-dir DIR/used", 1, "--data-dir: opening data directory DIR/used: in use by another process: stop that process or choose another directory"},
		{"directory of another node", "node --data-dir DIR/n7 --node-id n8", 2, `the data directory DIR/n7 belongs to node "n7", not "n8"; use --node-id n7 or another --data-dir`},
		{"directory is a file", "node --data-dir DIR/file", 1, "--data-dir DIR/file is a file, not a directory"},
		{"misspelt flag", "node --data-dri DIR/new", 2, "unknown flag --data-dri: did you mean --data-dir?"},
		{"certificate and key swapped", "serve --tls-cert DIR/key.pem --tls-key DIR/cert.pem", 2, "--tls-cert, --tls-key: DIR/key.pem contains the key and DIR/cert.pem the certificate: swap them"},
		{"token file missing", "serve --data-dir DIR/a --auth-file DIR/none", 2, "--auth-file: stat DIR/none: no such file or directory"},
		{"gossip key missing", "node --data-dir DIR/b --gossip-key-file DIR/none", 2, "--gossip-key-file: open DIR/none: no such file or directory"},
		{"URL for a seed", "node --join http://$GOSSIP", 2, `--join "http://$GOSSIP" must be host:port, such as n1.example.com:8083`},
		{"seed without port", "gateway --view-from n1", 2, `--view-from "n1" must be host:port, such as n1.example.com:8082`},
		{"upstream by FTP", "serve --upstream ftp://mirror.example.com", 2, "ftp"},
		{"private upstream without private modules", "serve --private none --private-upstream https://mods.example.org", 2, "--private-upstream requires --private, which lists the private modules"},
		{"upstream without scheme", "serve --data-dir DIR/c --upstream mirror.example.com", 0, `"upstream":"https://mirror.example.com","from":"--upstream"`},
		{"disk limit larger than the disk", "node --data-dir DIR/d --disk-limit 900TiB", 0, "disk limit is larger than the disk: lower --disk-limit, or use a percentage such as 90%"},
		{"joins itself", "node --data-dir DIR/e --gossip-addr $FREE --join $FREE", 0, "--join names only this process: add the --gossip-addr of another member"},
		{"joins an HTTP port", "node --data-dir DIR/f --join $HTTP", 0, "not a gossip port: --join needs the port of a member's --gossip-addr, 8083 by default"},
		{"joins a gRPC port", "node --data-dir DIR/g --join $GRPC", 0, "not a gossip port: --join needs the port of a member's --gossip-addr, 8083 by default"},
		{"joins a closed port", "node --data-dir DIR/h --join 127.0.0.1:1", 0, "connection refused: check that the member is running and that this is its --gossip-addr"},
		{"another cluster", "node --data-dir DIR/i --join $GOSSIP --cluster other", 0, "the peer closed the connection: its --cluster, node.key or --gossip-key-file differs"},
		{"a gossip key that the others lack", "node --data-dir DIR/j --join $GOSSIP --gossip-key-file DIR/gossip.key", 0, "the peer has a different gossip key: all nodes need the current node.key from the same 'ringmod init', or the same --gossip-key-file"},
		{"another region", "gateway --join $GOSSIP --region ue", 0, `"msg":"no other node is in this region: check --region"`},
		{"gateway without nodes", "gateway", 0, "no nodes are configured, so nothing is cached: set --view-from or --join"},
		{"gateway beside a node", "gateway --gossip-addr $GOSSIP", 1, "--gossip-addr $GOSSIP is in use by another process; stop it or choose another address (port 0 picks a free port); a gateway on the same machine as a node can use --view-from instead of gossip"},
		{"view from a gossip port", "gateway --view-from $GOSSIP", 0, "not a gRPC port: --view-from needs the port of a node's --grpc-addr, 8082 by default"},
		{"view from an HTTP port", "gateway --view-from $HTTP", 0, "not a gRPC port: --view-from needs the port of a node's --grpc-addr, 8082 by default"},
		{"view from a closed port", "gateway --view-from 127.0.0.1:1", 0, "check that the node is running and that this is its --grpc-addr"},
	}
}

// Each message should name the setting, the cause and the fix.
func TestCommonMisconfigurationsProduceActionableMessages(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := harness.Serve(t, "--data-dir", filepath.Join(dir, "used"), "--node-id", "used", "--offline", "--sumdb", "off")
	cert, key := systest.Certificate(t)
	for name, text := range map[string]string{"file": "", "n7/node-id": "n7\n", "gossip.key": "MDEyMzQ1Njc4OWFiY2RlZg==\n", "cert.pem": read(t, cert), "key.pem": read(t, key)} {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	env := []string{"RINGMOD_UPSTREAM=off", "RINGMOD_SUMDB=off"}
	for _, name := range []string{"HTTP", "GRPC", "GOSSIP", "ADMIN"} {
		env = append(env, "RINGMOD_"+name+"_ADDR=127.0.0.1:0")
	}
	for _, tt := range mistakes() {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			placeholders := strings.NewReplacer("DIR", dir, "$HTTP", p.HTTP, "$GRPC", p.GRPC, "$GOSSIP", p.Gossip, "$FREE", reserve.Address(t))
			args, want := strings.Fields(placeholders.Replace(tt.args)), placeholders.Replace(tt.want)
			if tt.status == 0 {
				started := harness.Start(t, env, args...)
				systest.Eventually(t, "the log to contain "+want, func() bool { return strings.Contains(started.Log(), want) })
				return
			}
			status, stdout, stderr := harness.Run(t, env, args...)
			last := stderr[strings.LastIndexByte(strings.TrimSpace(stderr), '\n')+1:]
			if status != tt.status || !strings.Contains(last, want) || stdout == "" && last != stderr {
				t.Errorf("exit status %d, %q, want %d and one line with %q", status, stderr, tt.status, want)
			}
		})
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
