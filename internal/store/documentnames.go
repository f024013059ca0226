package store

import (
	"context"
	"fmt"
)

// DocumentNames returns the sorted names of the stored documents. Corrupt records are left out.
func (d *Disk) DocumentNames(ctx context.Context) ([]string, error) {
	var names []string
	for page, err := range scan(ctx, d.index, bucketDocuments, "", valueOnly(func(name string, payload []byte) (string, error) {
		_, err := decodeDocument(payload)
		return name, err
	})) {
		if err != nil {
			return nil, fmt.Errorf("reading the index: %w", err)
		}
		names = append(names, page...)
	}
	return names, nil
}
