package member

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/rpc/identity"
	"github.com/ringmod/ringmod/internal/textfmt"
	"github.com/ringmod/ringmod/internal/work"
)

const (
	logLineMax        = 400       // maximum bytes per line; memberlist prints metadata as long lists of numbers
	logBurst          = 20        // maximum lines in 10 s
	logRepeatInterval = time.Hour // minimum time between identical lines
)

// hints maps substrings of memberlist's messages to explanations for operators. memberlist exports
// no error values for these conditions.
var hints = [...]struct{ substr, hint string }{
	{"with unacceptable label", "the peer belongs to another cluster"},
	{"received invalid msgType", hintNotGossip},
	{"encryption is configured but remote state is not encrypted", "the peer has no gossip key" + hintSameKey + "; or this is " + hintNotGossip},
	{"encryption is not configured", "the peer has a gossip key and this process has none" + hintSameKey},
	{"no installed keys could decrypt", "the peer has a different gossip key" + hintSameKey},
	{"EOF", hintPeerClosed},
	{"connection reset", hintPeerClosed},
	{"broken pipe", hintPeerClosed},
}

const hintSameKey = ": all nodes need the current node.key from the same 'ringmod init', or the same --gossip-key-file" + hintKeyless

const hintNotGossip = "not a gossip port: --join needs the port of a member's --gossip-addr, 8083 by default"

const hintPeerClosed = "the peer closed the connection: its --cluster, node.key or --gossip-key-file differs, or this is " + hintNotGossip + hintKeyless

const hintKeyless = "; " + identity.SharedKeysAdvice

func explain(text string) string {
	for _, h := range hints {
		if strings.Contains(text, h.substr) {
			return text + ": " + h.hint
		}
	}
	return text
}

// joinFailure classifies and explains a failed join of one address. memberlist returns a list of one
// error, whose text begins with the address and does not wrap the cause.
func joinFailure(err error, addr string) (outcome, string) {
	if list, ok := errors.AsType[interface {
		error
		WrappedErrors() []error
	}](err); ok && len(list.WrappedErrors()) == 1 {
		err = list.WrappedErrors()[0]
	}
	text := strings.TrimPrefix(err.Error(), "failed to join "+addr+": ")
	switch explained := explain(text); {
	case explained != text:
		return rejected, explained
	case strings.Contains(text, "refused"): // on Windows, the text is "actively refused it"
		return absent, text + ": check that the member is running and that this is its --gossip-addr"
	case strings.HasPrefix(text, "read tcp"):
		return unreachable, text + ": the port is open, so check that the member responds and that the path passes large packets (MTU)"
	default:
		return unreachable, text + ": check that the machine is up and that firewalls allow this port for TCP and UDP"
	}
}

// logWriter forwards memberlist's log to slog, with a rate limit so that peers cannot flood it.
type logWriter struct {
	log   *slog.Logger
	limit work.LogLimiter
}

func newLogWriter(log *slog.Logger) *logWriter { return &logWriter{log: log} }

// Write logs one line such as "2006/01/02 15:04:05 [WARN] memberlist: text".
func (w *logWriter) Write(b []byte) (int, error) {
	level, text := parseLine(string(b))
	ctx := context.Background()
	switch {
	case isBenign(text):
		level = slog.LevelDebug
	case isFailedExchange(text):
		level = slog.LevelWarn
	}
	if !w.log.Enabled(ctx, level) {
		return len(b), nil
	}
	dropped, ok := 0, true
	switch {
	case level >= slog.LevelWarn:
		dropped, ok = w.limit.Allow(withoutPort(text), logBurst, logRepeatInterval)
	case level == slog.LevelInfo:
		dropped, ok = w.limit.Allow("", logBurst, 0)
	}
	if ok {
		w.log.Log(ctx, level, "memberlist", "text", explain(text))
	}
	if dropped > 0 {
		w.log.WarnContext(ctx, "memberlist log lines suppressed", "lines", dropped)
	}
	return len(b), nil
}

// isBenign reports whether a log message is harmless: an error from a stopping process, a ping for
// a previous run, or a connection without a cluster name, which cannot come from a member.
func isBenign(text string) bool {
	return strings.Contains(text, net.ErrClosed.Error()) || strings.Contains(text, "Got ping for unexpected node") ||
		strings.HasSuffix(text, "Failed fallback TCP ping: EOF") || strings.Contains(text, `unacceptable label ""`)
}

// isFailedExchange reports whether a log message is about a periodic TCP exchange with one peer. Such
// an exchange fails whenever the peer has just died, and the cluster is designed to tolerate that.
func isFailedExchange(text string) bool {
	return strings.HasPrefix(text, "Failed fallback TCP ping: ") || strings.HasPrefix(text, "Push/Pull with ")
}

// withoutPort cuts a line before the remote port, because varying ports would hide repeats.
func withoutPort(text string) string {
	if i := strings.Index(text, "from="); i >= 0 {
		return text[:max(i, strings.LastIndexByte(text, ':'))]
	}
	return text
}

var logLine = regexp.MustCompile(`^[^\[]*\[(DEBUG|INFO|WARN|ERR)(?:OR)?\] (?:memberlist: )?(.*)$`)

// logLevels has the levels in memberlist's log lines.
var logLevels = map[string]slog.Level{
	"DEBUG": slog.LevelDebug,
	"INFO":  slog.LevelInfo,
	"WARN":  slog.LevelWarn,
	"ERR":   slog.LevelError,
}

func parseLine(line string) (level slog.Level, text string) {
	level, text = slog.LevelWarn, textfmt.Line(line, logLineMax)
	if m := logLine.FindStringSubmatch(text); m != nil {
		text = m[2]
		level = logLevels[m[1]]
	}
	return level, text
}
