// Package differential checks that the go command selects the same versions and hashes through
// ringmod as with GOPROXY=direct. Each seed generates one git repository.
//
//	go test ./test/differential -parallel 4 -timeout 30m -seeds 200
//	go test ./test/differential -first 17 -seeds 1 -binary /path/to/ringmod
//
// TestGoSelectsTheBestAllowedVersion adds rules, a minimum age and forged commit times, and compares
// the go command's selections with a model. Each of its seeds generates one module.
//
// Seeds run in batches that share ringmod processes and go commands. All servers listen on loopback.
package differential
