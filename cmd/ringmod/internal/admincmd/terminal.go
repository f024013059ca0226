package admincmd

import (
	"io"
	"os"

	"golang.org/x/term"

	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

var verdictColors = map[ringmodv1.HealthVerdict]string{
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
