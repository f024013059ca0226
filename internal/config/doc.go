// Package config groups the parsers of settings, credentials and other files that users write.
//
// Flags are defined in cmd/ringmod. A file that belongs to one feature, such as the rules or the token file,
// is parsed by that feature's package.
package config
