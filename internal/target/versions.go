package target

import (
	"bytes"
	"encoding/json"
	"iter"
)

// Versions yields the versions that the answer to a List names.
func Versions(list []byte) iter.Seq[string] {
	return func(yield func(string) bool) {
		for line := range bytes.Lines(list) {
			if fields := bytes.Fields(line); len(fields) > 0 && !yield(string(fields[0])) {
				return
			}
		}
	}
}

// VersionOf returns the version that the answer to an Info, Latest or Query names, "" where it names none.
func VersionOf(info []byte) string {
	var parsed struct{ Version string }
	_ = json.Unmarshal(info, &parsed) // what is no JSON names none
	return parsed.Version
}
