package clusterkey

import (
	"bytes"
	"encoding/asn1"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// steps returns the keys of a new cluster and of one that moves from certificates, at every step.
func steps() (all []Set) {
	for _, s := range []Set{must(New("test")), must(NewFromCerts("test"))} {
		for range 5 {
			all, s = append(all, s), must(s.Rotate())
		}
	}
	return all
}

func TestEveryKeySurvivesEncoding(t *testing.T) {
	t.Parallel()
	for _, set := range steps() {
		parsed := make(Set)
		for role, key := range set {
			text := must(key.Encode())
			got, err := Parse("f", text)
			if err != nil || got.String() != key.String() || got.Series != key.Series || !bytes.Equal(must(got.Encode()), text) {
				t.Fatalf("%v: got %v, %v", key, got, err)
			}
			parsed[role] = got
		}
		if err := parsed.Check(); err != nil {
			t.Error(err)
		}
	}
}

func TestKeysThatAreOneStepApartTrustEachOther(t *testing.T) {
	t.Parallel()
	external := [][]byte{[]byte("first"), []byte("second")}
	trusts := func(a, b *Key) bool {
		return slices.Contains(a.Generations, b.Active) && slices.ContainsFunc(a.GossipKeys(external), func(key []byte) bool {
			return bytes.Equal(key, b.GossipKeys(external)[0])
		})
	}
	for _, set := range steps() {
		next := must(set.Rotate())
		if a, b := set[Node], next[Node]; !trusts(a, b) || !trusts(b, a) || b.Step() != (a.Step()+1)%3 {
			t.Errorf("%v is not compatible with its successor, %v", a, b)
		}
		if after := must(must(next.Rotate()).Rotate())[Node]; set[Node].Step() == Settled && trusts(after, set[Node]) {
			t.Errorf("%v is still trusted after a whole rotation, by %v", set[Node], after)
		}
	}
}

func TestFileHoldsOnlyTheSecretsOfItsRole(t *testing.T) {
	t.Parallel()
	set := must(New("test"))
	for role, key := range set {
		block, _ := pem.Decode(must(key.Encode()))
		for other, otherKey := range set {
			var file fileDER
			otherBlock, _ := pem.Decode(must(otherKey.Encode()))
			must(asn1.Unmarshal(otherBlock.Bytes, &file))
			if bytes.Contains(block.Bytes, file.Generations[0].Signer) != (role == other) {
				t.Errorf("the %s file and the private key of %s", role, other)
			}
		}
		if bytes.Contains(block.Bytes, set[Node].Active.GossipKey) != (role == Node) {
			t.Errorf("the %s file and the gossip key", role)
		}
	}
}

func TestCheckRejectsMixedKeys(t *testing.T) {
	t.Parallel()
	set := must(New("test"))
	added, addedElsewhere := must(set.Rotate()), must(set.Rotate())
	for name, gateway := range map[string]*Key{
		"missing":          nil,
		"another role":     added[Operator],
		"another cluster":  must(must(New("test")).Rotate())[Gateway],
		"earlier step":     set[Gateway],
		"later step":       must(added.Rotate())[Gateway],
		"another rotation": addedElsewhere[Gateway],
	} {
		if (Set{Node: added[Node], Gateway: gateway, Operator: added[Operator]}).Check() == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// testdata/format1.key must never be regenerated. It secures nothing.
func TestFormat1IsReadable(t *testing.T) {
	t.Parallel()
	key, err := Parse("f", must(os.ReadFile("testdata/format1.key")))
	if err != nil || key.Cluster != "example" || key.Role != Node || key.Step() != Added || key.Newest().Number != 2 || len(key.GossipKeys(nil)) != 2 {
		t.Errorf("got %v, %v", key, err)
	}
}

func TestKeySurvivesEditorsAndSecrets(t *testing.T) {
	t.Parallel()
	text := string(must(must(New("test"))[Node].Encode()))
	for name, saved := range map[string]string{
		"CRLF":                   strings.ReplaceAll(text, "\n", "\r\n"),
		"byte order mark":        "\ufeff" + text,
		"UTF-16":                 "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00",
		"indented, as in YAML":   "    " + strings.ReplaceAll(text, "\n", "\n    "),
		"with its YAML key":      "node.key: |\n  " + strings.ReplaceAll(text, "\n", "\n  "),
		"folded into one line":   strings.ReplaceAll(text, "\n", " "),
		"without line breaks":    strings.ReplaceAll(text, "\n", ""),
		"as a JSON string":       `"` + strings.ReplaceAll(text, "\n", `\n`) + `"`,
		"encoded as Secret data": base64.StdEncoding.EncodeToString([]byte(text)) + "\n",
		"without the comment":    text[:strings.LastIndex(text, "\n#")],
	} {
		if key, err := Parse("f", []byte(saved)); err != nil || string(must(key.Encode())) != text {
			t.Errorf("%s: got %v, %v", name, key, err)
		}
	}
}

func TestUnusableFilesAreClassified(t *testing.T) {
	t.Parallel()
	key := must(New("test"))[Node]
	text := string(must(key.Encode()))
	lines := strings.SplitAfter(text, "\n")
	swapped := []byte(text)
	swapped[200] = map[bool]byte{true: 'B', false: 'A'}[swapped[200] == 'A']
	for name, test := range map[string]struct {
		text string
		want error
	}{
		"empty":             {"", ErrNotKey},
		"a certificate":     {string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: key.Active.Root.Raw})), ErrNotKey},
		"a gossip key":      {base64.StdEncoding.EncodeToString(key.Active.GossipKey), ErrNotKey},
		"truncated":         {text[:len(text)/2], ErrDamaged},
		"a line is lost":    {strings.Join(slices.Delete(slices.Clone(lines), 5, 6), ""), ErrDamaged},
		"a changed letter":  {string(swapped), ErrDamaged},
		"appended to a key": {text + text, ErrDamaged},
		"a newer format":    {string(seal(must(asn1.Marshal(struct{ Version, Other int }{formatVersion + 1, 0})))), ErrNewerFormat},
	} {
		if _, err := Parse("the-file", []byte(test.text)); !errors.Is(err, test.want) || !strings.HasPrefix(err.Error(), "the-file ") {
			t.Errorf("%s: got %v, want %v", name, err, test.want)
		}
	}
}

func TestReadRefusesAWorldReadableFile(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no permission bits")
	}
	name := filepath.Join(t.TempDir(), "node.key")
	text := must(must(New("test"))[Node].Encode())
	for mode, want := range map[os.FileMode]error{0o600: nil, 0o640: nil, 0o644: ErrWorldReadable, 0o602: ErrWorldReadable} {
		if err := errors.Join(os.WriteFile(name, text, mode), os.Chmod(name, mode)); err != nil {
			t.Fatal(err)
		}
		if _, err := Read(name); !errors.Is(err, want) {
			t.Errorf("mode %o: got %v, want %v", mode, err, want)
		}
	}
}

// FuzzParse checks that an accepted key is consistent and survives encoding. It also seals its input,
// because the checksum would otherwise stop every mutation before the decoder.
func FuzzParse(f *testing.F) {
	for _, set := range steps() {
		text := must(set[Node].Encode())
		block, _ := pem.Decode(text)
		f.Add(text)
		f.Add(block.Bytes[:len(block.Bytes)-32])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, text := range [][]byte{data, seal(data)} {
			key, err := Parse("f", text)
			if err != nil {
				if !errors.Is(err, ErrNotKey) && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrNewerFormat) {
					t.Errorf("unclassified error: %v", err)
				}
				continue
			}
			if !slices.Contains(key.Generations, key.Active) || key.Newest().Issuer.CheckSignatureFrom(key.Newest().Root) != nil {
				t.Errorf("accepted an inconsistent key: %v", key)
			}
			if again, err := Parse("f", must(key.Encode())); err != nil || again.String() != key.String() {
				t.Errorf("%v was encoded as %v, %v", key, again, err)
			}
		}
	})
}
