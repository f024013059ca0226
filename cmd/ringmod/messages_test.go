package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

var (
	messageTable = regexp.MustCompile(`(?mi)^\| ?message ?\|.*\n(\|.*\n)+`)
	firstColumn  = regexp.MustCompile(`(?m)^\|(.*?)\|`)
	codeSpan     = regexp.MustCompile("`([^`]+)`")
	formatVerb   = regexp.MustCompile(`%[-+#0-9.]*(\[\d\])?[a-zA-Z]`)
)

// productStrings returns the concatenated string literals of the Go files, except tests and
// protobuf code, with "…" in place of formatting verbs.
func productStrings(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	goFiles(t, ".go", func(name, text string) {
		if strings.HasSuffix(name, "_test.go") || strings.HasPrefix(name, "test/") || strings.HasSuffix(name, ".pb.go") {
			return
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				value, _ := strconv.Unquote(literal.Value)
				all.WriteString(strings.ReplaceAll(formatVerb.ReplaceAllString(value, "…"), "%%", "%"))
			}
			return true
		})
	})
	return all.String()
}

// In the docs, a table whose first column is "Message" quotes ringmod's messages, with "…" for
// the variable parts.
func TestMessagesQuotedInDocsExistInTheSource(t *testing.T) {
	t.Parallel()
	product, quoted := productStrings(t), 0
	for page, text := range pages(t) {
		for _, table := range messageTable.FindAllString(text, -1) {
			for _, row := range firstColumn.FindAllStringSubmatch(table, -1) {
				for _, span := range codeSpan.FindAllStringSubmatch(row[1], -1) {
					quoted++
					for part := range strings.SplitSeq(span[1], "…") {
						if !strings.Contains(product, strings.TrimSpace(part)) {
							t.Errorf("%s quotes %q, but the product has no message with %q", page, span[1], part)
						}
					}
				}
			}
		}
	}
	if quoted == 0 {
		t.Error("no page has a table of messages")
	}
}
