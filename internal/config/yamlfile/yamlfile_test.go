package yamlfile_test

import (
	"strings"
	"testing"

	"github.com/ringmod/ringmod/internal/config/yamlfile"
)

func TestAllLineEndingsDocumentMarkersAndJSONAreAccepted(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"region: eu\nzone: a\n",
		"\ufeffregion: eu\r\nzone: a\r\n",
		"region: eu\rzone: a\r",
		"region:\u00a0eu\nzone: a\n",
		"---\nregion: eu\nzone: a\n---\n",
		"--- # ours\nregion: eu # für alle\nzone: a\n...\n",
		`{"region": "eu", "zone": "a"}`,
		"region: eu\nzone:\ta\n",
	} {
		keys, err := yamlfile.Keys([]byte(text))
		if err != nil || len(keys) != 4 || keys[1].Value != "eu" || keys[3].Value != "a" {
			t.Errorf("%q: got %d nodes, %v", text, len(keys), err)
		}
	}
}

func TestEmptyDocumentHasNoKeysAndNoError(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"", "\n", "# region: eu\n", "---\n", "\ufeff", "~\n", "---\n---\n"} {
		if keys, err := yamlfile.Keys([]byte(text)); err != nil || keys != nil {
			t.Errorf("%q: got %d nodes, %v", text, len(keys), err)
		}
	}
}

func TestErrorsExplainTheProblemWithoutQuotingTheFile(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"a: 1\nsecret=hunter2\n":          "line 2: ",
		"secret:hunter2\n":                "line 1: expected KEY: VALUE",
		"a: 1\nsecret:hunter2\n":          "line 2: ",
		"- hunter2\n":                     "line 1: expected KEY: VALUE",
		"hunter2\n":                       "line 1: expected KEY: VALUE",
		"secret: @hunter2\n":              "single quotes",
		"secret: *hunter2\n":              "unknown anchor",
		"secret: `hunter2`\n":             "cannot start any token",
		"secret: 'hunter2\n":              "unexpected end",
		"a:\n\tsecret: hunter2\n":         "line 2: ",
		"a: 1 # f\xfcr hunter2\n":         "UTF-8 octet",
		"a: hunter2\x00\n":                "control characters",
		"```yaml\nsecret: hunter2\n```\n": "cannot start any token",
		"a: hunter2\n---\nb: hunter2\n":   "second YAML document",
		"hunter2: 1\nhunter2: 2\n":        "line 2: duplicate of the key in line 1",
		"a: 1\n# b\n b: hunter2\n":        "line 2: ",
		" a: hunter2\n\nb: 2\n":           "line 2: ",
		"a: 1\nb: \"C:\\hunter2\"\n":      "line 2: found unknown escape character",
		"a: \"C:\\temp\"\nb: 2\n":         "line 1: \\ is an escape character",
		"a: \"C:\\Packages\"\n":           "line 1: \\ is an escape character",
		"a: \"file:///C:\\new\"\n":        "line 1: \\ is an escape character",
		"a: {b: hunter2\n":                "did not find expected",
		"a: hunter2\n---\nb: [hunter2\n":  "did not find expected",
	} {
		_, err := yamlfile.Keys([]byte(text))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %v, want one line with %q and without the secret", text, err, want)
		}
	}
}

func FuzzKeys(f *testing.F) {
	for _, seed := range []string{"a: 1\n", "a: &a [*a]\n", "---\n---\n", "<<: {a: b}\n", "\xff\xfer\x00", "? [a]\n: b\n", "a: !!binary eA==\n", "%YAML 1.1\n---\na: b", "a: |\n  b\n"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		keys, err := yamlfile.Keys(data)
		if len(keys)%2 != 0 || err != nil && (keys != nil || strings.Contains(err.Error(), "\n")) {
			t.Errorf("%q: got %d nodes, %v", data, len(keys), err)
		}
	})
}
