package proxy

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
	"github.com/ringmod/ringmod/test/harness"
)

func TestApplyChecksItsConditionAndSaysWhereAFileCameFrom(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, "--upstream", "off", "--sumdb", "off", "--private", "corp.example")
	node, dir := c.StartNode(harness.Spec{Name: "n1"}), t.TempDir()
	c.WaitConverged()
	for name, text := range map[string]string{
		"old":   "ci ci-JX2wq5bTdcqHmS *\ngone gone-7RkPz3vNh8LwYe *\n",
		"new":   "ci ci-JX2wq5bTdcqHmS *\n",
		"open":  "ci ci-JX2wq5bTdcqHmS *\nanyone - *\n",
		"rules": "rules:\n  - {modules: bad.example, deny: No.}\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct {
		env, args        string
		status, warnings int
		revision         uint64
		namesTheVariable bool
	}{
		{args: "--auth-file ./old --if-revision 0", revision: 1},
		{args: "--auth-file ./new --if-revision 1", revision: 2},
		{args: "--auth-file ./new --if-revision 1", revision: 2}, // the job is repeated
		{args: "--auth-file ./old --if-revision 1", status: 1},
		{args: "--rules ./rules --if-revision 1", revision: 3},
		{args: "--auth-file cluster", status: 2},
		{args: "--auth-file ./open --dry-run", revision: 4, warnings: 1},
		{env: "RINGMOD_AUTH_FILE=cluster", args: "--rules ./rules", revision: 3},
		{env: "RINGMOD_AUTH_FILE=./old", args: "--auth-file ./new", revision: 3},
		{args: "--auth-file ./old", status: 1}, // it has a revoked token
		{env: "RINGMOD_AUTH_FILE=./old", args: "--rules ./rules --force", revision: 4, namesTheVariable: true},
	} {
		expand := func(words string) []string {
			fields := strings.Fields(words)
			for i, field := range fields {
				fields[i] = strings.Replace(field, "./", dir+string(filepath.Separator), 1)
			}
			return fields
		}
		status, out, errOut := harness.Run(t, expand(step.env), expand("settings apply --json --addr "+node.GRPC+" "+step.args)...)
		var r ringmodv1.ApplySettingsResponse
		if err := protojson.Unmarshal([]byte(out), &r); err != nil && status == 0 {
			t.Fatalf("%+v: %v: %s", step, err, out)
		}
		namesTheVariable := strings.Contains(errOut, "RINGMOD_AUTH_FILE")
		if status != step.status || r.GetNumber() != step.revision || len(r.GetWarnings()) != step.warnings || namesTheVariable != step.namesTheVariable {
			t.Fatalf("%+v: got status %d: %s%s", step, status, out, errOut)
		}
	}
}
