package archivetest

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"time"
)

// The exported functions in this file imitate real stores. Each is, or returns, a Server.Fault.

// RejectQuotedETags responds with 412 to a quoted If-Match, like Ceph and DigitalOcean Spaces.
func RejectQuotedETags(_ *Server, w http.ResponseWriter, r *http.Request) bool {
	return refuseIf(strings.HasPrefix(r.Header.Get("If-Match"), `"`), w, r, http.StatusPreconditionFailed, "PreconditionFailed")
}

// RequireChecksum rejects a PUT without Content-MD5, like an Amazon bucket with Object Lock.
func RequireChecksum(_ *Server, w http.ResponseWriter, r *http.Request) bool {
	return refuseIf(r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "", w, r, http.StatusBadRequest, "InvalidRequest")
}

// RequireEncryption imitates a bucket policy that denies a PUT without this algorithm and KMS key.
func RequireEncryption(algorithm, keyID string) func(*Server, http.ResponseWriter, *http.Request) bool {
	return func(_ *Server, w http.ResponseWriter, r *http.Request) bool {
		const header = "X-Amz-Server-Side-Encryption"
		matches := r.Header.Get(header) == algorithm && r.Header.Get(header+"-Aws-Kms-Key-Id") == keyID
		return refuseIf(r.Method == http.MethodPut && !matches, w, r, http.StatusForbidden, "AccessDenied")
	}
}

// DenyDeletes denies every DELETE, like a bucket policy.
func DenyDeletes(_ *Server, w http.ResponseWriter, r *http.Request) bool {
	return refuseIf(r.Method == http.MethodDelete, w, r, http.StatusForbidden, "AccessDenied")
}

// RetainObjects denies the DELETE of an existing object, like a retention policy.
func RetainObjects(s *Server, w http.ResponseWriter, r *http.Request) bool {
	return s.Files()[strings.Trim(r.URL.Path, "/")] > 0 && DenyDeletes(s, w, r)
}

// InRegion redirects requests that are not signed for the given region, as Amazon S3 does.
func InRegion(region string) func(*Server, http.ResponseWriter, *http.Request) bool {
	return func(_ *Server, w http.ResponseWriter, r *http.Request) bool {
		w.Header().Set("X-Amz-Bucket-Region", region)
		return refuseIf(!strings.Contains(r.Header.Get("Authorization"), "/"+region+"/"), w, r, http.StatusMovedPermanently, "PermanentRedirect")
	}
}

// OneWritePerSecond responds with 429 to a PUT within a second of the last successful one for that
// key. With Server.Overwrites, it imitates Google Cloud Storage.
func OneWritePerSecond() func(*Server, http.ResponseWriter, *http.Request) bool {
	var mu sync.Mutex
	written := map[string]time.Time{}
	return func(s *Server, w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut {
			return false
		}
		data, _ := io.ReadAll(r.Body) // a read error is ignored, because Apply detects a short body
		r.Body = io.NopCloser(strings.NewReader(string(data)))
		mu.Lock()
		defer mu.Unlock()
		if !refuseIf(time.Since(written[r.URL.Path]) < time.Second, w, r, http.StatusTooManyRequests, "SlowDown") {
			s.Apply(w, r)
			if w.Header().Get("ETag") != "" {
				written[r.URL.Path] = time.Now()
			}
		}
		return true
	}
}

func refuseIf(refused bool, w http.ResponseWriter, r *http.Request, status int, code string) bool {
	if refused {
		_, _ = io.Copy(io.Discard, r.Body) // drain the body, or the client may see a connection reset instead of the response
		refuse(w, status, code)
	}
	return refused
}
