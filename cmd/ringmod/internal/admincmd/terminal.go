package admincmd

import (
	"io"
	"os"
	"regexp"

	"golang.org/x/term"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var verdictColors = map[ringmodv1.HealthVerdict]string{ //nolint:gochecknoglobals // constant
	ringmodv1.HealthVerdict_HEALTH_VERDICT_OK:       "\x1b[1;32m",
	ringmodv1.HealthVerdict_HEALTH_VERDICT_DEGRADED: "\x1b[1;33m",
	ringmodv1.HealthVerdict_HEALTH_VERDICT_FAILING:  "\x1b[1;31m",
}

// terminalWidth returns the width of w in columns, at least 40, or 0 if w is not a terminal.
func terminalWidth(w io.Writer) int {
	f, ok := w.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return max(width, 40)
}

// unbreakable matches a word or a `quoted command`, which stays on one line for copying.
var unbreakable = regexp.MustCompile("`[^`]*`[^ ]*|[^ ]+")

// wrap breaks text at width columns, without splitting a word. If width <= 0, it returns one line.
func wrap(text string, width int) (lines []string) {
	if width <= 0 {
		return []string{text}
	}
	for _, w := range unbreakable.FindAllString(text, -1) {
		last := len(lines) - 1
		if last < 0 || len([]rune(lines[last]))+1+len([]rune(w)) > width {
			lines = append(lines, w)
		} else {
			lines[last] += " " + w
		}
	}
	return lines
}
