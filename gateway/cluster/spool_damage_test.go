package cluster_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/ringmod/ringmod/gateway/cluster"
)

// openSpoolFile opens the only spool file in dir, which is unlinked.
func openSpoolFile(t *testing.T, dir string) *os.File {
	t.Helper()
	descriptors, _ := filepath.Glob("/proc/self/fd/*") // the pattern is valid
	for _, name := range descriptors {
		if path, _ := os.Readlink(name); strings.HasPrefix(path, dir+"/") {
			f, err := os.OpenFile(name, os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { f.Close() })
			return f
		}
	}
	t.Fatal("there is no spool file")
	return nil
}

func TestDamagedSpoolFileNeverReachesAClient(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("unlinked files are found through /proc")
	}
	data := pattern(1<<20 + 77)
	flip := func(at int) func(*os.File) error {
		return func(f *os.File) error {
			_, err := f.WriteAt([]byte{^data[at]}, int64(at))
			return err
		}
	}
	for name, damage := range map[string]func(*os.File) error{
		"first byte":  flip(0),
		"middle byte": flip(len(data) / 2),
		"last byte":   flip(len(data) - 1),
		"truncated":   func(f *os.File) error { return f.Truncate(300_000) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				f := newNodes(t, "eu/a/n1")
				f.nodes["n1"].objects[zipName] = data
				c := newCluster(t, f, func(cfg *cluster.Config) { cfg.SpoolDir = dir })
				req := request(t, zipName)
				whole := req
				whole.Whole = true
				primeSpool(t, f, c, req)
				during := open(t, c, req)
				synctest.Wait()
				before, ranged := open(t, c, req), open(t, c, whole)
				head := make([]byte, 200_000)
				if _, err := io.ReadFull(during.Body, head); err != nil {
					t.Fatal(err)
				}
				if err := damage(openSpoolFile(t, dir)); err != nil {
					t.Fatal(err)
				}

				check := func(client string, body io.ReadCloser, want []byte) {
					t.Helper()
					defer body.Close()
					if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, want) {
						t.Errorf("%s: got %d bytes (equal: %t), %v", client, len(got), bytes.Equal(got, want), err)
					}
				}
				check("client that had started", during.Body, data[len(head):])
				check("client that had not started", before.Body, data)
				if _, err := ranged.Body.(io.Seeker).Seek(400_000, io.SeekStart); err != nil {
					t.Fatal(err)
				}
				check("client of a range", ranged.Body, data[400_000:])
				check("later client", open(t, c, req).Body, data)
			})
		})
	}
}
