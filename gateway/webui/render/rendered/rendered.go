// Package rendered defines the results of rendering a module. They are plain
// data. Fields of type template.HTML are safe to embed in a page. Strings are
// untrusted text that a template must escape.
package rendered

import "html/template"

// Overview describes a module version.
type Overview struct {
	Readme   *Readme   // nil if the root directory has none
	Packages []Summary // sorted by directory
	Limit    string    // a sentence that says what was omitted and why, or ""

	Transient bool // rendering timed out or memory was short, so another attempt may return more
}

// Summary is one row in a list of packages.
type Summary struct {
	Dir        string // relative to the module root; "" for the root
	ImportPath string
	URL        string
	Name       string
	Synopsis   string
	Platform   string // "linux/amd64", unless no file builds there
	Command    bool
	Internal   bool
	Deprecated bool
}

// Readme is the README file of a directory.
type Readme struct {
	Name  string // relative to the module root
	URL   string // the source view
	HTML  template.HTML
	Limit string // a sentence that says why HTML is plain text, or ""
}

// Package is the documentation of a directory. Name is empty if the directory
// is not a package or if a limit prevented parsing it.
type Package struct {
	Summary
	Doc      template.HTML
	Examples []Example
	Consts   []Decl
	Vars     []Decl
	Funcs    []Decl
	Types    []Decl
	Files    []Entry   // the Go files that were documented
	Packages []Summary // the packages below the directory
	Readme   *Readme
	Limit    string // a sentence that says what was omitted and why, or ""

	Transient bool // rendering timed out or memory was short, so another attempt may return more
}

// Decl is a function, method, type, or group of constants or variables.
type Decl struct {
	// ID is the anchor that the page must define: "Name" or "Type.Method". It is
	// empty for constants and variables. Code defines their anchors, and those
	// of struct fields and interface methods.
	ID         string
	Name       string
	Recv       string        // the receiver type of a method, such as "*Client"
	Signature  string        // one line for an index
	Code       template.HTML // the highlighted declaration, for use inside <pre>
	Doc        template.HTML
	Deprecated bool
	Line       int
	URL        string // the source view at Line
	Examples   []Example

	// Declarations associated with a type.
	Consts, Vars, Funcs, Methods []Decl
}

// Example is a testable example.
type Example struct {
	ID     string // the anchor that the page must define, such as "example-Client.Do"
	Suffix string
	Doc    template.HTML
	Code   template.HTML // for use inside <pre>
	Output string
}

// Source is a directory listing or a file.
type Source struct {
	Name    string // relative to the module root; "" for the root
	Dir     bool
	Entries []Entry         // directories first
	Bytes   int64           // the size of the file
	Lines   []template.HTML // one well-formed fragment per line, without the newline
	Binary  bool
	Limit   string // a sentence that says what was omitted and why, or ""

	Transient bool // rendering timed out or memory was short, so another attempt may return more
}

// Entry is a file or subdirectory.
type Entry struct {
	Name  string // the base name
	URL   string // the source view
	Dir   bool
	Bytes int64 // for a directory, the total of its files
}
