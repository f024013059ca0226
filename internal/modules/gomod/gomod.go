// Package gomod parses untrusted go.mod files in bounded memory. The syntax tree that package
// modfile builds can be hundreds of times larger than its input.
package gomod

import (
	"bytes"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/mod/modfile"
)

const (
	batchTokens   = 4096 // tokens and newlines passed to modfile at a time
	maxLineTokens = 1000 // the longest real directive has 7
	maxVerb       = 32   // bytes; no longer word is a directive
)

// Scan parses data as [modfile.ParseLax] does and calls visit with each consecutive batch of
// directives. Comments are discarded, and positions in a batch are relative to that batch.
// Unlike ParseLax, Scan rejects a line with more than 1000 tokens.
func Scan(data []byte, visit func(*modfile.File)) error {
	return scan(data, batchTokens, visit)
}

// ErrLongLine is returned by [Scan] for a line that exceeds its token limit.
var ErrLongLine = fmt.Errorf("line has more than %d tokens", maxLineTokens)

func scan(data []byte, batchSize int, visit func(*modfile.File)) error {
	var (
		batch             []byte
		tokens            int    // in batch
		offset            int    // added to a line number in batch, gives the line number in data
		lines             int    // read from data
		block             string // opening line of the current block, or ""
		hasModule, hasGoV bool
	)
	for len(data) > 0 {
		var l line
		l, data = cutLine(data)
		lines += 1 + bytes.Count(l.code, []byte("\n"))
		if l.tokens > maxLineTokens {
			return fmt.Errorf("go.mod:%d: %w", lines, ErrLongLine)
		}
		batch = append(append(batch, l.code...), '\n')
		tokens += l.tokens + 1
		block = l.blockAfter(block)
		if len(data) > 0 && tokens < batchSize {
			continue
		}
		if len(data) > 0 && block != "" {
			batch = append(batch, ")\n"...)
		}
		f, err := modfile.ParseLax("go.mod", batch, nil)
		if list, ok := errors.AsType[modfile.ErrorList](err); ok && len(list) > 0 {
			list[0].Pos.Line += offset
			return &list[0]
		}
		switch {
		case err != nil:
			return err
		case hasModule && f.Module != nil:
			return fmt.Errorf("go.mod:%d: repeated module statement", f.Module.Syntax.Start.Line+offset)
		case hasGoV && f.Go != nil:
			return fmt.Errorf("go.mod:%d: repeated go statement", f.Go.Syntax.Start.Line+offset)
		}
		hasModule, hasGoV = hasModule || f.Module != nil, hasGoV || f.Go != nil
		visit(f)
		batch, tokens, offset = append(batch[:0], block...), 0, lines-strings.Count(block, "\n")
	}
	return nil
}

// line is one line of a go.mod.
type line struct {
	code        []byte // up to the end of the last token
	first, last []byte // tokens
	tokens      int
}

// blockAfter returns the opening line of the block that is open after l, given the one before it.
func (l line) blockAfter(block string) string {
	switch {
	case block != "" && string(l.first) == ")":
		return ""
	case block == "" && l.tokens == 2 && string(l.last) == "(" && len(l.first) <= maxVerb && l.first[0] != '"':
		return string(l.first) + " (\n"
	case block == "" && l.tokens >= 2 && string(l.last) == "(":
		return "unknown (\n"
	}
	return block
}

const (
	spaces      = " \t\r"
	punctuation = "()[]{},"
)

// cutLine splits off the first line of data.
func cutLine(data []byte) (l line, rest []byte) {
	rest = bytes.TrimLeft(data, spaces)
	for len(rest) > 0 && !endsLine(rest) {
		n := tokenLength(rest)
		l.last, l.code = rest[:n], data[:len(data)-len(rest)+n]
		if l.tokens++; l.tokens == 1 {
			l.first = l.last
		}
		rest = bytes.TrimLeft(rest[n:], spaces)
	}
	_, rest, _ = bytes.Cut(rest, []byte("\n"))
	return l, rest
}

func endsLine(text []byte) bool { return text[0] == '\n' || bytes.HasPrefix(text, []byte("//")) }

// tokenLength returns the length of the token that text starts with. It leaves errors to modfile.
func tokenLength(text []byte) int {
	n := 1
	switch first := text[0]; {
	case strings.IndexByte(punctuation, first) >= 0:
	case first == '"' || first == '`':
		for ; n < len(text) && text[n] != '\n'; n++ {
			if text[n] == first {
				return n + 1
			}
			if text[n] == '\\' && first == '"' {
				n++
			}
		}
	default:
		for n < len(text) && !endsLine(text[n:]) && strings.IndexByte(spaces+punctuation, text[n]) < 0 {
			n++
		}
	}
	return min(n, len(text))
}
