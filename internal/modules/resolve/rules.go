package resolve

import (
	"golang.org/x/mod/module"

	"github.com/ringmod/ringmod/internal/target"
)

// Rules exclude names and versions, such as purged ones. Check and CheckVersion return the error to
// respond with, or nil. List removes the excluded versions from the body of a list.
type Rules interface {
	Check(name string) error
	CheckVersion(m module.Version) error
	List(path string, list []byte) []byte
}

// None are rules that exclude nothing.
type None struct{}

// Check implements Rules.
func (None) Check(string) error { return nil }

// CheckVersion implements Rules.
func (None) CheckVersion(module.Version) error { return nil }

// List implements Rules.
func (None) List(_ string, list []byte) []byte { return list }

// Filter applies rules to a finished answer. It removes excluded versions from a list, and returns an
// error for an @latest or query that names one.
func Filter(r Rules, t target.Target, body []byte) ([]byte, error) {
	switch t.Kind {
	case target.List:
		return r.List(t.Path, body), nil
	case target.Latest, target.Query:
		return body, r.CheckVersion(module.Version{Path: t.Path, Version: target.VersionOf(body)})
	default:
		return body, nil
	}
}
