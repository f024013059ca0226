package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

// archives packs the binary and its supporting files for each platform: a zip for Windows, and a
// tar.gz for the others.
func (r *release) archives() error {
	for _, p := range r.platforms {
		top := r.name() + "_" + p.String()
		all, err := load(map[string]string{top: r.files(), top + "/LICENSE": "LICENSE", top + "/ringmod" + p.suffix(): r.binary(p)})
		if err != nil {
			return err
		}
		write, suffix := r.writeTarGz, ".tar.gz"
		if p.os == "windows" {
			write, suffix = r.writeZip, ".zip"
		}
		if err := create(filepath.Join(r.out, top+suffix), func(w io.Writer) error { return write(w, all) }); err != nil {
			return err
		}
	}
	return nil
}

func create(name string, write func(io.Writer) error) error {
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	return errors.Join(write(f), f.Close())
}

func (r *release) writeTarGz(w io.Writer, all []entry) error {
	z, _ := gzip.NewWriterLevel(w, gzip.BestCompression) // fails only for an invalid level
	t := tar.NewWriter(z)
	return errors.Join(writeTar(t, all, r.time), t.Close(), z.Close())
}

func (r *release) writeZip(w io.Writer, all []entry) error {
	z := zip.NewWriter(w)
	for _, e := range all {
		h := &zip.FileHeader{Name: e.name, Method: zip.Deflate, Modified: r.time}
		h.SetMode(e.mode)
		f, err := z.CreateHeader(h)
		if err == nil {
			_, err = f.Write(e.data)
		}
		if err != nil {
			return err
		}
	}
	return z.Close()
}

// checksums writes SHA256SUMS, which sha256sum -c reads.
func (r *release) checksums() error {
	entries, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	return create(filepath.Join(r.out, "SHA256SUMS"), func(w io.Writer) error {
		for _, entry := range entries {
			if entry.Name() == "SHA256SUMS" {
				continue
			}
			f, err := os.Open(filepath.Join(r.out, entry.Name()))
			if err != nil {
				return err
			}
			sum := sha256.New()
			_, err = io.Copy(sum, f)
			if err = errors.Join(err, f.Close()); err != nil {
				return err
			}
			fmt.Fprintf(w, "%x  %s\n", sum.Sum(nil), entry.Name())
		}
		return nil
	})
}
