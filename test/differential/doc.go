// Package differential checks that the go command selects the same versions and hashes through
// ringmod as with GOPROXY=direct. Each seed generates one git repository.
//
//	go test ./test/differential -parallel 4 -timeout 30m -seeds 200
//	go test ./test/differential -first 17 -seeds 1 -binary /path/to/ringmod
//
// Seeds run in batches that share ringmod processes and go commands. All servers listen on loopback.
package differential
