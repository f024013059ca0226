//go:build !unix

package main

func ignoreSIGTTIN() {}
