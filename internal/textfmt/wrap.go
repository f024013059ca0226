package textfmt

import "regexp"

// unbreakable matches a word or a `quoted command`. Commands are kept whole for easy copying.
var unbreakable = regexp.MustCompile("`[^`]*`[^ ]*|[^ ]+")

// Wrap breaks text at width columns, without splitting a word. If width <= 0, it returns one line.
func Wrap(text string, width int) (lines []string) {
	if width <= 0 {
		return []string{text}
	}
	for _, w := range unbreakable.FindAllString(text, -1) {
		last := len(lines) - 1
		if last < 0 || len([]rune(lines[last]))+1+len([]rune(w)) > width {
			lines = append(lines, w)
		} else {
			lines[last] += " " + w
		}
	}
	return lines
}
