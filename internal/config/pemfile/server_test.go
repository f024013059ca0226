package pemfile

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ringmod/ringmod/internal/config/reload"
)

func TestRenewedCertificateIsUsedWithoutARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	write := func(cert, key string) {
		t.Helper()
		if err := errors.Join(os.WriteFile(certFile, []byte(cert), 0o600), os.WriteFile(keyFile, []byte(key), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	first, second := issued{}.issue(t, "first", false), issued{}.issue(t, "second", false)
	write(first.certPEM(), first.keyPEM(t))
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(certFile, keyFile)
		if err != nil {
			t.Fatal(err)
		}
		var log bytes.Buffer
		ctx, stop := context.WithCancel(t.Context())
		go func() { _ = s.Run(ctx, slog.New(slog.NewTextHandler(&log, nil))) }()
		for _, step := range []struct {
			name, cert, key, want string
			wait                  time.Duration
			failures              int // total logged so far
		}{
			{"unchanged", first.certPEM(), first.keyPEM(t), "first", time.Minute, 0},
			{"one of two files replaced", second.certPEM(), first.keyPEM(t), "first", reload.WatchInterval, 0},
			{"both replaced", second.certPEM(), second.keyPEM(t), "second", reload.WatchInterval, 0},
			{"garbage", "garbage", "garbage", "second", time.Minute, 1},
			{"valid again", first.certPEM(), first.keyPEM(t), "first", reload.WatchInterval, 1},
		} {
			write(step.cert, step.key)
			time.Sleep(step.wait)
			synctest.Wait()
			cert, err := s.Config().GetCertificate(nil)
			if err != nil || cert.Leaf.Subject.CommonName != step.want {
				t.Errorf("%s: serving %v, %v, want %s", step.name, cert, err, step.want)
			}
			if got := strings.Count(log.String(), "cannot reload"); got != step.failures {
				t.Errorf("%s: logged %d failures, want %d:\n%s", step.name, got, step.failures, &log)
			}
		}
		stop()
		synctest.Wait()
	})
}
