package direct

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/ringmod/ringmod/internal/cacheapi"
	"github.com/ringmod/ringmod/internal/source/retryafter"
)

// httpTraceEnv makes git write the headers of its HTTP exchanges to a file, because its errors omit Retry-After.
func httpTraceEnv(file string) []string {
	return []string{"GIT_TRACE_CURL=" + file, "GIT_TRACE_CURL_NO_DATA=1"}
}

// applyHTTPTrace makes e a throttling error if the last response in git's trace is one, and records a redirect.
func (e *hostError) applyHTTPTrace(file string) {
	trace, err := os.Open(file)
	if err != nil { // git has not used HTTP
		return
	}
	defer trace.Close() //nolint:errcheck // read-only file
	status, header := lastResponse(trace)
	if strings.Contains(header.Get("X-Github-Edge-Message"), anonymousLimit) { // git reports only that it has no login
		e.output = "the host is " + anonymousLimit + " downloads"
		e.verdict = matchVerdict(e.output)
		e.retryAfter, _ = retryafter.Parse(header.Get("Retry-After"), time.Now())
	}
	if status/100 == 3 {
		e.location = header.Get("Location")
	}
	e.applyRetryAfter(status, header.Get("Retry-After"))
}

// lastResponse returns the status and the header of the last response in git's HTTP trace.
func lastResponse(trace io.Reader) (status int, header http.Header) {
	header = http.Header{}
	for lines := bufio.NewScanner(trace); lines.Scan(); {
		_, line, isHeader := strings.Cut(lines.Text(), "<= Recv header: ")
		name, value, _ := strings.Cut(line, ":")
		switch fields := strings.Fields(line); {
		case !isHeader:
		case len(fields) > 1 && strings.HasPrefix(fields[0], "HTTP/"):
			status, _ = strconv.Atoi(fields[1])
			clear(header)
		default:
			header.Set(name, strings.TrimSpace(value))
		}
	}
	return status, header
}

// applyRetryAfter makes e a throttling error if a response with this status and Retry-After value is one.
func (e *hostError) applyRetryAfter(status int, value string) {
	if delay, throttles := retryafter.Throttles(status, value); throttles {
		e.verdict = verdict{reason: cacheapi.Busy, pattern: e.pattern, matched: strconv.Itoa(status) + " " + http.StatusText(status)}
		e.retryAfter, e.quota = delay, status != http.StatusServiceUnavailable
	}
}
