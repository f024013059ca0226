package store

import "time"

// AddEntries adds the named objects and their usage statistics to the index without creating files.
// It is for benchmarks of large indexes.
func (d *Disk) AddEntries(names []string) error {
	var writes []*indexWrite
	for _, name := range names {
		r := record{Entry{Name: name, Size: 1, Stored: time.Now(), Proof: Proof{H1: "h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="}}, []uint32{0}}
		version := versionOf(name)
		writes = append(writes, &indexWrite{bucket: bucketObjects, name: name, value: seal(bucketObjects, name, r.encode())})
		if name == version+"zip" {
			writes = append(writes, &indexWrite{bucket: bucketUses, name: version, value: seal(bucketUses, version, usedAt(time.Now()).encode())})
		}
	}
	return d.index.submit(writes...)
}
