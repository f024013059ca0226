package observed

import (
	"encoding/base64"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

var record = flag.String("record", "", "append the current tree head, fetched through the first entry of this GOPROXY `list`")

// timestampKeyHash identifies the database's second signature, a c2sp.org/tlog-cosignature.
const timestampKeyHash = 0xc987407f

// openHead verifies a signed tree head. It returns the tree size and the time in the second
// signature, which is zero if there is none. The second signature itself is not verified.
func openHead(t *testing.T, data []byte) (size int64, signed time.Time) {
	t.Helper()
	verifier, err := note.NewVerifier(publicKey)
	if err != nil {
		t.Fatal(err)
	}
	n, err := note.Open(data, note.VerifierList(verifier))
	if err != nil {
		t.Fatal(err)
	}
	tree, err := tlog.ParseTree([]byte(n.Text))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range n.UnverifiedSigs {
		if raw, _ := base64.StdEncoding.DecodeString(s.Base64); s.Hash == timestampKeyHash && len(raw) >= 12 {
			signed = time.Unix(int64(binary.BigEndian.Uint64(raw[4:])), 0)
		}
	}
	return tree.N, signed
}

func headFile(size int64) string { return filepath.Join("testdata", fmt.Sprintf("%d.note", size)) }

// appendHead adds the current head to the files and returns the new text of pairs.txt.
func appendHead(t *testing.T, goproxy string) string {
	t.Helper()
	proxy, _, _ := strings.Cut(strings.ReplaceAll(goproxy, "|", ","), ",")
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, strings.TrimSuffix(proxy, "/")+"/sumdb/sum.golang.org/latest", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Client{Timeout: time.Minute}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, 1<<20))
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("fetching the tree head: %s, %v", resp.Status, err)
	}
	now := time.Now().UTC().Truncate(time.Second).Add(time.Second)
	size, signed := openHead(t, data)
	if now.Before(signed) {
		t.Fatalf("the head was signed at %v, but it is %v here; correct the clock", signed, now)
	}
	if pairs := Pairs(publicKey); size <= pairs[len(pairs)-1].Size {
		t.Logf("tree size %d is already covered", size)
		return shipped
	}
	text := fmt.Sprintf("%s%d %s fetched\n", shipped, size, now.Format(time.RFC3339))
	if _, err := parse(text); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(headFile(size), data, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile("pairs.txt", []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return text
}

func TestEachPairHasASignedHead(t *testing.T) {
	t.Parallel()
	text := shipped
	if *record != "" {
		text = appendHead(t, *record)
	}
	pairs, err := parse(text)
	if err != nil || len(pairs) == 0 {
		t.Fatalf("%d pairs, %v", len(pairs), err)
	}
	for _, p := range pairs {
		data, err := os.ReadFile(headFile(p.Size))
		if err != nil {
			t.Fatal(err)
		}
		if size, signed := openHead(t, data); size != p.Size || p.Time.Before(signed) {
			t.Errorf("pair %v has a head of size %d, signed at %v", p, size, signed)
		}
	}
}

func TestOnlyThePublicDatabaseHasPairs(t *testing.T) {
	t.Parallel()
	if len(Pairs(publicKey)) == 0 {
		t.Error("no pairs for the public database")
	}
	_, sameName, err := note.GenerateKey(nil, "sum.golang.org")
	if err != nil {
		t.Fatal(err)
	}
	if pairs := Pairs(sameName); pairs != nil {
		t.Errorf("another key has pairs %v", pairs)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(shipped)
	f.Add("2 2020-01-01T00:00:00Z a\n1 2021-01-01T00:00:00Z b\n")
	f.Add("1 2021-01-01T00:00:00Z a\n2 2020-01-01T00:00:00Z b\n")
	f.Fuzz(func(t *testing.T, text string) {
		pairs, _ := parse(text)
		for i := 1; i < len(pairs); i++ {
			if pairs[i].Size <= pairs[i-1].Size || !pairs[i].Time.After(pairs[i-1].Time) {
				t.Errorf("accepted %v after %v", pairs[i], pairs[i-1])
			}
		}
	})
}
