// Package yamlfile parses a user-written YAML file that contains one mapping.
//
// Most errors give the line and the fix. They never quote the file, which may contain secrets.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/ringmod/ringmod/internal/config/textfile"
)

// Keys returns the top-level mapping of a document as alternating key and value nodes. It returns
// nil if the document is empty or has only comments.
func Keys(data []byte) ([]*yaml.Node, error) {
	docs := yaml.NewDecoder(bytes.NewReader(bytes.ReplaceAll(textfile.Decode(data), []byte("\u00a0"), []byte(" "))))
	var doc, second yaml.Node
	switch err := docs.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, syntaxError(err)
	}
	root := doc.Content[0]
	switch err := docs.Decode(&second); {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, syntaxError(err)
	case err == nil && !isNull(second.Content[0]): // a file may end with ---
		return nil, fmt.Errorf("line %d: --- starts a second YAML document: merge them into one", second.Line)
	case isNull(root):
		return nil, nil
	case root.Kind == yaml.SequenceNode:
		return nil, fmt.Errorf("line %d: %w", root.Line, ErrList)
	case root.Kind != yaml.MappingNode:
		return nil, fmt.Errorf("line %d: %w", root.Line, errForm)
	}
	for _, node := range root.Content {
		if mangledWindowsPath.MatchString(node.Value) {
			return nil, fmt.Errorf("line %d: %w", node.Line, errBackslash)
		}
	}
	if err := checkUnique(root.Content); err != nil {
		return nil, err
	}
	return root.Content, nil
}

func isNull(node *yaml.Node) bool { return node.Tag == "!!null" }

func checkUnique(keys []*yaml.Node) error {
	lines := make(map[string]int)
	for i := 0; i < len(keys); i += 2 {
		if line := lines[keys[i].Value]; line > 0 {
			return fmt.Errorf("line %d: duplicate of the key in line %d", keys[i].Line, line)
		}
		lines[keys[i].Value] = keys[i].Line
	}
	return nil
}

// ErrList means that the document is a list instead of a mapping.
var ErrList = errors.New("expected KEY: VALUE, not a list")

var (
	errForm      = errors.New("expected KEY: VALUE, with a space after the colon; quote values that start with *, &, !, @, % or `")
	errBackslash = errors.New(`\ is an escape character in double quotes: use single quotes, as in 'C:\DIR'`)

	// mangledWindowsPath matches a Windows path whose escapes YAML has interpreted, as when the \t in "C:\temp" becomes a tab.
	mangledWindowsPath = regexp.MustCompile(`^(?:file:/*)?[A-Za-z]:[\pC\p{Zl}\p{Zp}]`)
	// anchorName matches the only part of a parser error that quotes the file.
	anchorName = regexp.MustCompile(`anchor '.*'`)
)

// syntaxError adds the usual fixes to an error of the YAML parser.
func syntaxError(err error) error {
	problem := anchorName.ReplaceAllString(strings.TrimPrefix(err.Error(), "yaml: "), "anchor")
	return fmt.Errorf(`%s: write KEY: VALUE in UTF-8, align the indentation with spaces, and put values with * > @ or \ in single quotes`, problem)
}
