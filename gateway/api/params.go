package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

const (
	maxPageSize = 1000
	bodyExample = `{"versions":[{"path":"golang.org/x/text","version":"v0.3.0"}]}`
)

// params maps the name of each parameter of a route to the function that stores its values.
type params map[string]func(values []string) error

// parseQuery stores the parameters of a query string. It rejects unknown ones, because ignoring a
// misspelled filter would return a plausible but wrong result.
func parseQuery(raw string, known params) error {
	query, err := url.ParseQuery(raw)
	if err != nil {
		return invalid("invalid query string: %v; percent-encode the values", err)
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		store, ok := known[name]
		if !ok {
			return invalid("unknown parameter %.64q: use %s", name, strings.Join(slices.Sorted(maps.Keys(known)), ", "))
		}
		if slices.ContainsFunc(query[name], func(v string) bool { return !utf8.ValidString(v) }) {
			return invalid("parameter %s: encode the value as UTF-8", name)
		}
		if err := store(query[name]); err != nil {
			return invalid("parameter %s: %v", name, err)
		}
	}
	return nil
}

// single stores a parameter that may occur once.
func single[T any](to *T, parse func(string) (T, error)) func([]string) error {
	return func(values []string) (err error) {
		if len(values) > 1 {
			return fmt.Errorf("found %d values: send only one", len(values))
		}
		*to, err = parse(values[0])
		return err
	}
}

// repeated stores the non-empty values of a parameter.
func repeated(to *[]string, parse func(string) (string, error)) func([]string) error {
	return func(values []string) error {
		for _, text := range values {
			value, err := parse(text)
			if err != nil {
				return err
			}
			if value != "" {
				*to = append(*to, value)
			}
		}
		return nil
	}
}

func parseText(text string) (string, error) { return text, nil }

func parseBool(text string) (bool, error) {
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("invalid value %.64q: use true or false", text)
	}
	return value, nil
}

func parsePageSize(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n > maxPageSize {
		return 0, fmt.Errorf("invalid value %.64q: use a number from 1 to %d", text, maxPageSize)
	}
	return uint32(n), nil
}

func parseModule(text string) (string, error) {
	if err := module.CheckPath(text); text != "" && err != nil {
		return "", fmt.Errorf("use an unescaped module path without a version, such as golang.org/x/text: %w", err)
	}
	return text, nil
}

func parseVersion(text string) (string, error) {
	text = strings.Replace(text, " incompatible", "+incompatible", 1) // an unencoded + decodes as a space
	if text != "" && (!semver.IsValid(text) || module.CanonicalVersion(text) != text) {
		return "", fmt.Errorf("invalid version %.64q: use a complete version, such as v1.2.3", text)
	}
	return text, nil
}

// versionsBody is the part of a POST body that lists versions.
type versionsBody struct {
	Versions []struct {
		Path    string `json:"path"`
		Version string `json:"version"`
	} `json:"versions"`
}

// decodeBody stores the JSON body of a POST request in doc.
func decodeBody(body io.Reader, doc any) error {
	dec := json.NewDecoder(body)
	dec.DisallowUnknownFields()
	err := dec.Decode(doc)
	if err == nil {
		if _, err = dec.Token(); errors.Is(err, io.EOF) {
			err = nil
		} else if err == nil {
			err = errors.New("more than one JSON value")
		}
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return &apiError{http.StatusRequestEntityTooLarge, codeInvalid, "request body exceeds 1 MiB: split the versions over several requests"}
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		err = fmt.Errorf("unexpected %s at byte %d", wrong.Value, wrong.Offset)
	}
	if err != nil {
		return invalid("invalid request body: %.200v; send JSON such as %s", err, bodyExample)
	}
	return nil
}

func (doc versionsBody) parse() ([]*ringmodv1.ModuleVersion, error) {
	var versions []*ringmodv1.ModuleVersion
	for i, v := range doc.Versions {
		if v.Path == "" || v.Version == "" {
			return nil, invalid("versions[%d]: set both path and version", i)
		}
		if _, err := parseVersion(v.Version); err != nil {
			return nil, invalid("versions[%d]: %v", i, err)
		}
		versions = append(versions, &ringmodv1.ModuleVersion{Path: v.Path, Version: v.Version})
	}
	return versions, nil
}
