package admincmd

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/tools/txtar"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/ringmod/ringmod/internal/cluster/health"
	"github.com/ringmod/ringmod/internal/modules/modname"
	"github.com/ringmod/ringmod/internal/testing/golden"
	"github.com/ringmod/ringmod/internal/textfmt"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestStatusAndExplainOutputMatchesGoldenFiles(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(files) == 0 {
		t.Fatalf("got %d files, %v", len(files), err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txtar"), func(t *testing.T) {
			t.Parallel()
			archive, err := txtar.ParseFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got := renderArchive(t, archive)
			want := &archive.Files[len(archive.Files)-1]
			if want.Name != "output" {
				t.Fatalf("%s: the last file is %s, want output", file, want.Name)
			}
			for line := range strings.Lines(got) {
				if n := len([]rune(strings.TrimSuffix(line, "\n"))); n > 120 && strings.Count(strings.TrimSpace(line), "  ") > 4 {
					t.Errorf("%d columns: %s", n, line)
				}
			}
			want.Data = []byte(got)
			golden.Check(t, file, string(txtar.Format(archive)))
		})
	}
}

// renderArchive returns the command output for the response stored in a txtar archive. The response
// is in status.json, or in explain.json with the module name in a file named subject.
func renderArchive(t *testing.T, archive *txtar.Archive) string {
	t.Helper()
	var out bytes.Buffer
	subject := ""
	for _, f := range archive.Files {
		switch f.Name {
		case "subject":
			subject = strings.TrimSpace(string(f.Data))
		case "status.json":
			var r ringmodv1.StatusResponse
			decode(t, f.Data, &r)
			r.Health = health.Judge(&r, time.Unix(1772366400, 0))
			printStatus(&out, &r, statusFormat{})
		case "explain.json":
			var r ringmodv1.ExplainResponse
			decode(t, f.Data, &r)
			n, err := modname.Parse(subject)
			if err != nil {
				t.Fatal(err)
			}
			printExplain(&out, n, &r)
		}
	}
	return out.String()
}

func decode(t *testing.T, data []byte, m proto.Message) {
	t.Helper()
	if err := protojson.Unmarshal(data, m); err != nil {
		t.Fatal(err)
	}
}

func TestSizesDurationsAndListsAreFormattedCompactly(t *testing.T) {
	t.Parallel()
	for n, want := range map[uint64]string{
		0: "0B", 1023: "1023B", 1024: "1.0K", 99 << 10: "99.0K", 999 << 10: "999K", 1023 << 10: "1.0M", 1 << 40: "1.0T", 1<<64 - 1: "16.0E",
	} {
		if got := textfmt.Size(n); got != want {
			t.Errorf("textfmt.Size(%d) = %s, want %s", n, got, want)
		}
	}
	for d, want := range map[time.Duration]string{
		-time.Second: "0s", 999 * time.Millisecond: "0s", 59 * time.Second: "59s", time.Minute: "1m", 754 * time.Second: "12m34s",
		time.Hour: "1h", 192 * time.Minute: "3h12m", 25 * time.Hour: "1d1h", 1<<63 - 1: "106751d23h",
	} {
		if got := Age(durationpb.New(d)); got != want {
			t.Errorf("Age(%v) = %s, want %s", d, got, want)
		}
	}
	for d, want := range map[time.Duration]string{0: "0.0ms", 420 * time.Microsecond: "0.4ms", 81 * time.Millisecond: "81ms", 2 * time.Second: "2000ms"} {
		if got := formatRTT(durationpb.New(d)); got != want {
			t.Errorf("formatRTT(%v) = %s, want %s", d, got, want)
		}
	}
	if got := Age(nil) + formatRTT(nil); got != emptyCell+emptyCell {
		t.Errorf("got %q for nil durations", got)
	}
	for n, want := range map[int]string{0: "", 1: "a", 2: "a and a", 6: "a, a, a, a, a and a", 7: "a, a, a, a, a and 2 more"} {
		if got := textfmt.List(strings.Fields(strings.Repeat("a ", n))); got != want {
			t.Errorf("%d names: got %q, want %q", n, got, want)
		}
	}
}

// wantError checks that err contains want, or is nil if want is empty.
func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%v, want %q", err, want)
	}
}

// wantJSON checks that each line of out is valid JSON.
func wantJSON(t *testing.T, out string) {
	t.Helper()
	for line := range strings.Lines(out) {
		if !json.Valid([]byte(line)) {
			t.Errorf("invalid JSON: %s", line)
		}
	}
}
