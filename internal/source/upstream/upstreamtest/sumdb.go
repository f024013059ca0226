package upstreamtest

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"
	"golang.org/x/mod/sumdb/dirhash"
)

// falseHashes is the set of a version's hashes that the checksum database reports incorrectly.
type falseHashes uint8

const (
	falseZipHash falseHashes = 1 << iota
	falseModHash
)

// SumdbKey returns the checksum database's verifier key in the GOSUMDB format, <name>+<hash>+<key>.
func (s *Server) SumdbKey() string { return s.verifier }

// SumdbName returns the name of the checksum database.
func (s *Server) SumdbName() string { return sumdbName }

// SumdbURL returns the base URL for accessing the checksum database without a proxy. SumdbOff does
// not affect it.
func (s *Server) SumdbURL() string { return s.URL + "/direct/" + sumdbName }

// SumdbOff sets whether the proxy returns 404 for all paths under /sumdb/.
func (s *Server) SumdbOff(off bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sumdbOff = off
}

// Lie makes the checksum database report wrong hashes for a version's zip and go.mod. It fails the
// test if the database has already recorded the version.
func (s *Server) Lie(modPath, version string) { s.falsify(modPath, version, falseZipHash|falseModHash) }

// LieZip is like Lie, but only for the zip: the go.mod still verifies.
func (s *Server) LieZip(modPath, version string) { s.falsify(modPath, version, falseZipHash) }

func (s *Server) falsify(modPath, version string, hashes falseHashes) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	m := module.Version{Path: modPath, Version: version}
	if s.recorded[m] {
		s.t.Fatalf("cannot falsify the hashes of %v: the checksum database has already recorded it", m)
	}
	s.falsified[m] = hashes
}

// serveProxiedSumdb handles /sumdb/<rest> as a module proxy does.
func (s *Server) serveProxiedSumdb(w http.ResponseWriter, r *http.Request, rest string) {
	s.mu.Lock()
	off := s.sumdbOff
	s.mu.Unlock()
	op, ok := strings.CutPrefix(rest, sumdbName)
	if !ok || off {
		http.Error(w, "not found: no such checksum database", http.StatusNotFound)
		return
	}
	if op == "/supported" {
		w.WriteHeader(http.StatusOK)
		return
	}
	s.serveSumdb(w, r, op)
}

// serveSumdb handles a request to the database itself.
func (s *Server) serveSumdb(w http.ResponseWriter, r *http.Request, op string) {
	r = r.Clone(r.Context())
	r.URL.Path = op
	s.mu.Lock()
	db := s.sumdb
	s.mu.Unlock()
	db.ServeHTTP(w, r)
}

// ForkSumdb replaces the checksum database with a divergent log that is signed with the same key.
// The new tree starts with the given number of records, none of which is in the original. Calling
// undo restores the original.
func (s *Server) ForkSumdb(records int) (undo func()) {
	s.t.Helper()
	ops := sumdb.NewTestServer(s.signer, func(modPath, version string) ([]byte, error) {
		if strings.HasPrefix(modPath, "forked.test/") {
			return fmt.Appendf(nil, "%[1]s %[2]s h1:fork\n%[1]s %[2]s/go.mod h1:fork\n", modPath, version), nil
		}
		return s.gosum(modPath, version)
	})
	for i := range records {
		if _, err := ops.Lookup(s.t.Context(), module.Version{Path: fmt.Sprintf("forked.test/m%d", i), Version: "v1.0.0"}); err != nil {
			s.t.Fatal(err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	original := s.sumdb
	s.sumdb = sumdb.NewServer(ops)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sumdb = original
	}
}

// gosum returns the go.sum lines of a version, with wrong hashes if Lie or LieZip was called.
func (s *Server) gosum(modPath, version string) ([]byte, error) {
	zipBytes, modBytes := s.Zip(modPath, version), s.Mod(modPath, version)
	if zipBytes == nil {
		return nil, &fs.PathError{Op: "lookup", Path: modPath + "@" + version, Err: fs.ErrNotExist}
	}
	zipHash, err := HashZip(zipBytes)
	if err != nil {
		return nil, err
	}
	modHash, err := HashMod(modBytes)
	if err != nil {
		return nil, err
	}
	m := module.Version{Path: modPath, Version: version}
	s.mu.Lock()
	s.recorded[m] = true
	falsified := s.falsified[m]
	s.mu.Unlock()
	if falsified&falseZipHash != 0 {
		zipHash = wrongHash(zipHash)
	}
	if falsified&falseModHash != 0 {
		modHash = wrongHash(modHash)
	}
	return fmt.Appendf(nil, "%[1]s %[2]s %[3]s\n%[1]s %[2]s/go.mod %[4]s\n", modPath, version, zipHash, modHash), nil
}

// HashMod returns the h1: hash of a go.mod file, as recorded in go.sum.
func HashMod(data []byte) (string, error) {
	return dirhash.Hash1([]string{"go.mod"}, func(string) (io.ReadCloser, error) {
		return io.NopCloser(bytes.NewReader(data)), nil
	})
}

// HashZip returns the h1: hash of a module zip, as recorded in go.sum.
func HashZip(data []byte) (string, error) {
	z, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return "", err
	}
	var names []string
	files := make(map[string]*zip.File)
	for _, f := range z.File {
		names = append(names, f.Name)
		files[f.Name] = f
	}
	return dirhash.Hash1(names, func(name string) (io.ReadCloser, error) { return files[name].Open() })
}

// wrongHash returns a well-formed hash that differs from hash.
func wrongHash(hash string) string {
	sum := sha256.Sum256([]byte(hash))
	return "h1:" + base64.StdEncoding.EncodeToString(sum[:])
}
