//go:build !unix

package main

import (
	"testing"

	"github.com/ringmod/ringmod/internal/testing/confighome"
)

func TestMain(m *testing.M) {
	defer confighome.Isolate()()
	m.Run()
}
