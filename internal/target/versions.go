package target

import (
	"bytes"
	"encoding/json"
	"iter"
)

// Versions yields the versions in the body of a List response.
func Versions(list []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		for line := range bytes.Lines(list) {
			if fields := bytes.Fields(line); len(fields) > 0 && !yield(string(fields[0])) {
				return
			}
		}
	}
}

// VersionOf returns the version in the body of an Info, Latest or Query response, or "".
func VersionOf(info []byte) string {
	var parsed struct{ Version string }
	_ = json.Unmarshal(info, &parsed) // invalid JSON leaves Version empty
	return parsed.Version
}

// CommitOf returns the git commit that the body of an Info response names, or "".
func CommitOf(info []byte) string {
	var parsed struct{ Origin struct{ VCS, Hash string } }
	if json.Unmarshal(info, &parsed) != nil || parsed.Origin.VCS != "git" {
		return ""
	}
	return parsed.Origin.Hash
}
