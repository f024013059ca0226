package licensescan_test

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/text/encoding/unicode"

	"github.com/ringmod/ringmod/internal/modules/licensescan"
	ringmodv1 "github.com/ringmod/ringmod/proto/ringmod/v1"
)

func TestMain(m *testing.M) {
	licensescan.Main()
	os.Exit(m.Run())
}

var lib = module.Version{Path: "example.com/lib", Version: "v1.0.0"}

// zipOf returns a zip of lib. Each file is NAME or NAME=TEXT.
func zipOf(t testing.TB, files ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for _, file := range files {
		name, text, _ := strings.Cut(file, "=")
		w, err := z.Create(lib.String() + "/" + name)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprint(w, text)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// scanWords takes a text for a list of identifiers. "?" makes it unrecognized, and "!" fails.
func scanWords(_ context.Context, text []byte) (licensescan.Match, error) {
	if string(text) == "!" {
		return licensescan.Match{}, errScan
	}
	return licensescan.Match{IDs: strings.Fields(strings.Trim(string(text), "?")), Recognized: !bytes.Contains(text, []byte("?"))}, nil
}

var errScan = errors.New("the scan failed")

func detect(t *testing.T, data []byte) (*ringmodv1.Licenses, error) {
	t.Helper()
	return licensescan.Detect(t.Context(), bytes.NewReader(data), int64(len(data)), lib, scanWords)
}

func TestLicenseFilesCountIfTheyCoverCode(t *testing.T) {
	t.Parallel()
	for files, want := range map[string]string{
		"p.go":                            "none",
		"LICENSE=MIT":                     "MIT",
		"licence.md=MIT":                  "MIT",
		"MIT-LICENSE.txt=MIT":             "MIT",
		"UNLICENSE=Unlicense":             "Unlicense",
		"LICENSE=MIT?":                    "unrecognized",
		"LICENSE-MIT=MIT LICENSE-A=A":     "A MIT",
		"COPYING=G COPYING.LESSER=L":      "G L",
		"LICENSE=MIT LICENSE.corporate=?": "MIT unrecognized",
		"LICENSES/MIT.txt=MIT":            "MIT",
		"LICENSE=MIT LICENSES/CC.txt=CC":  "MIT",

		"LICENSE=MIT go.sum.license=? run run.license=? LICENSE-LOGO=?":                       "MIT",
		"LICENSE=MIT GPL-3.0.license=G":                                                       "G MIT",
		"LICENSE=MIT LICENSES/GPL-3.0-only.txt=G LICENSES/CC-BY-4.0.txt=C":                    "G MIT",
		"LICENSE=MIT LICENSES/CC-BY-4.0.txt=C p.go=//SPDX-License-Identifier:CC-BY-4.0":       "C MIT",
		"COPYING=LICENSES? LICENSES/MIT.txt=MIT":                                              "MIT",
		"COPYING=Proprietary,LICENSES? LICENSES/MIT.txt=MIT":                                  "MIT unrecognized",
		"LICENSE=MIT LICENSES/CC-BY-NC-4.0.txt=C":                                             "C MIT",
		"LICENSE=MIT LICENSES/CC-BY-4.0.txt=C REUSE.toml='*.go','CC-BY-4.0'":                  "C MIT",
		"LICENSE=MIT LICENSES/CC-BY-4.0.txt=C p.go.license=SPDX-License-Identifier:CC-BY-4.0": "C MIT",
		"COPYING=other? LICENSES/MIT.txt=MIT":                                                 "MIT unrecognized",

		"LICENSE=MIT a/LICENSE=G a/b/p.go":                 "G MIT",
		"LICENSE=MIT a/COPYING=G a/cgo.c":                  "G MIT",
		"a/LICENSE=G a/p.go":                               "G none",
		"LICENSE=MIT a/LICENSE=G a/font.ttf p.go":          "MIT",
		"LICENSE=MIT a/LICENSE=G a/p_test.go":              "MIT",
		"LICENSE=MIT testdata/a/LICENSE=G testdata/a/p.go": "MIT",
		"LICENSE=MIT _a/LICENSE=G _a/p.go":                 "G MIT",
		"LICENSE=MIT vendor/COPYING=G vendor/cgo.c":        "G MIT",
		"LICENSE=MIT a/LICENSES/G.txt=G a/p.go":            "G MIT",

		"LICENSE=MIT license.go=? license_test.go=? LICENSE-3rdparty.csv=? LICENSE.docs=CC licenses.txt=? .license.tpl=?": "MIT",
	} {
		got, err := detect(t, zipOf(t, strings.Fields(files)...))
		if summary := strings.Join(licensescan.Summary(got), " "); err != nil || summary != want {
			t.Errorf("%s: got %q, %v, want %q", files, summary, err, want)
		}
	}
}

func TestFailuresAndLimitsNeverYieldARecognizedResult(t *testing.T) {
	t.Parallel()
	if _, err := detect(t, zipOf(t, "LICENSE=MIT", "LICENSE.2=!")); !errors.Is(err, errScan) {
		t.Errorf("a failed scan: got %v", err)
	}
	if got, err := detect(t, zipOf(t, "LICENSE=MIT"+strings.Repeat(" ", 1<<20))); err != nil || got.GetStatus() != licensescan.Unrecognized {
		t.Errorf("a large file: got %v, %v", got, err)
	}
	var many []string
	for i := range 1001 {
		many = append(many, fmt.Sprintf("LICENSE.%d=MIT", i))
	}
	if _, err := detect(t, zipOf(t, many...)); !errors.Is(err, licensescan.ErrTooMany) {
		t.Errorf("too many files: got %v", err)
	}
}

func FuzzDetect(f *testing.F) {
	f.Add(zipOf(f, "LICENSE=MIT", "a/../../b/p.go", "/p.go", "a/COPYING=?"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if got, err := detect(t, data); err == nil && (!licensescan.IsFinal(got.GetStatus()) || got.GetStatus() != licensescan.None && len(got.GetFiles()) == 0) {
			t.Errorf("got %v", got)
		}
	})
}

const isc = `Copyright (c) 2026 Example

Permission to use, copy, modify, and/or distribute this software for any purpose with or without fee
is hereby granted, provided that the above copyright notice and this permission notice appear in all copies.

THE SOFTWARE IS PROVIDED "AS IS" AND THE AUTHOR DISCLAIMS ALL WARRANTIES WITH REGARD TO THIS SOFTWARE
INCLUDING ALL IMPLIED WARRANTIES OF MERCHANTABILITY AND FITNESS. IN NO EVENT SHALL THE AUTHOR BE LIABLE
FOR ANY SPECIAL, DIRECT, INDIRECT, OR CONSEQUENTIAL DAMAGES OR ANY DAMAGES WHATSOEVER RESULTING FROM LOSS
OF USE, DATA OR PROFITS, WHETHER IN AN ACTION OF CONTRACT, NEGLIGENCE OR OTHER TORTIOUS ACTION, ARISING
OUT OF OR IN CONNECTION WITH THE USE OR PERFORMANCE OF THIS SOFTWARE.
`

// apacheNotice has a restricting phrase of its own.
const apacheNotice = `Copyright 2026 Example

Licensed under the Apache License, Version 2.0 (the "License"); you may not use this file except in compliance
with the License. You may obtain a copy of the License at http://www.apache.org/licenses/LICENSE-2.0

Unless required by applicable law or agreed to in writing, software distributed under the License is distributed
on an "AS IS" BASIS, WITHOUT WARRANTIES OR CONDITIONS OF ANY KIND, either express or implied. See the License
for the specific language governing permissions and limitations under the License.
`

func TestWorkerRecognizesLicenseTexts(t *testing.T) {
	t.Parallel()
	if raceEnabled {
		t.Skip("the race detector makes the worker exceed its limits")
	}
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(isc)
	if err != nil {
		t.Fatal(err)
	}
	terms := strings.Repeat("Other terms apply to this work. ", 20)
	w := licensescan.NewWorker()
	defer w.Close()
	for _, row := range []struct {
		text, ids  string
		recognized bool
	}{
		{isc, "ISC", true},
		{strings.ReplaceAll(isc, "\n", "\r\n"), "ISC", true},
		{utf16, "ISC", true},
		{isc + terms, "ISC", false},
		{"The License does not grant you the right to Sell. (Commons Clause)\n\n" + isc, "CommonsClause ISC", true},
		{"Most files are under the GNU Affero license. For the others:\n\n" + isc, "ISC", false},
		{strings.Replace(isc, "\n\n", "\n\nThe server is under the AGPL.\n\n", 1), "ISC", false},
		{strings.Replace(isc, "Example", "Example, for non-commercial use", 1), "ISC", false},
		{isc + "Commercial use requires a paid license.", "ISC", false},
		{isc + "You may not\nsell this software.", "ISC", false},
		{isc + "For personal and educational use only.", "ISC", false},
		{apacheNotice, "Apache-2.0", true},
		{strings.Replace(apacheNotice, "Example", "Example. You may not use this in production.", 1), "Apache-2.0", false},
		{"", "", false},
		{"https://opensource.org/licenses/MIT", "MIT", true},
		{
			"To the extent possible under law, the author has dedicated all copyright and related and neighboring rights to this software " +
				"to the public domain worldwide. This software is distributed without any warranty.", "CC0-1.0", true,
		},
		{"All rights reserved.", "", false},
		{"https://www.opensource.org/licenses/gpl-3.0", "GPL-3.0", true},
		{"Business Source\nLicense 1.1\n\nChange License: see below\n" + terms + isc, "BUSL-1.1", true},
		{"# Functional Source License, Version 1.1, MIT Future License\nA Competing Use means " + terms, "FSL-1.1-MIT", true},
		{"Parts are under the Elastic License 2.0.", "", false},
	} {
		got, err := w.Call(t.Context(), []byte(row.text))
		if err != nil || !slices.Equal(got.IDs, strings.Fields(row.ids)) || got.Recognized != row.recognized {
			t.Errorf("%.60q: got %+v, %v, want %q, %v", row.text, got, err, row.ids, row.recognized)
		}
	}
}

func TestChoiceCountsOnlyIfItCoversTheLicensesOfItsFile(t *testing.T) {
	t.Parallel()
	scan := func(context.Context, []byte) (licensescan.Match, error) {
		return licensescan.Match{IDs: []string{"GPL-2.0"}, Recognized: true}, nil
	}
	for tag, want := range map[string]bool{"(MIT OR GPL-2.0-only)": true, "MIT OR ISC": false, "(MIT OR ISC) AND GPL-2.0": false, "GPL-2.0": false} {
		data := zipOf(t, "LICENSE=/* SPDX-License-Identifier: "+tag+" */")
		if got, err := licensescan.Detect(t.Context(), bytes.NewReader(data), int64(len(data)), lib, scan); err != nil || got.GetFiles()[0].GetChoice() != want {
			t.Errorf("%s: got %v, %v", tag, got, err)
		}
	}
}

func TestNoticeOfAChoiceReplacesTheTextsOfItsAlternatives(t *testing.T) {
	t.Parallel()
	for notice, want := range map[string]int{"Dual-licensed?": 2, "Not for production?": 4} {
		got, err := detect(t, zipOf(t, "LICENSE="+notice+"\n`SPDX-License-Identifier: MIT OR GPL-2.0`", "LICENSE-A=MIT", "LICENSE-B=GPL-2.0", "LICENSE-C=ISC"))
		if err != nil || len(got.GetFiles()) != want || (got.GetStatus() == licensescan.Recognized) != (want == 2) {
			t.Errorf("%s: got %v, %v", notice, got, err)
		}
	}
}
