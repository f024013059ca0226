package absence

// Answer is the result of a search. Its zero value means that the search has failed or was not made.
type Answer uint8

// The answers.
const (
	Unanswered Answer = iota
	No
	Yes
)

// AnswerOf returns the answer of a search that may have been incomplete.
func AnswerOf(found, complete bool) Answer {
	switch {
	case found:
		return Yes
	case complete:
		return No
	}
	return Unanswered
}

// AnswerTo returns the answer of a request that has ended with err.
func AnswerTo(err error) Answer { return AnswerOf(err == nil, isAbsence(err)) }

// Path is the evidence on whether an import path is a module. Only Gather can fill it in.
type Path struct{ isPackage bool }

// IsPackage reports whether the path is a directory in a zip of a parent module, and no known module.
func (p Path) IsPackage() bool { return p.isPackage }

// Gather examines an import path. inParentZip searches the zips of its parents for that directory.
// isModule searches everything that the member can read for a version of the path itself. It is called
// only if it matters, and must answer No for the path to count as a package.
func Gather(inParentZip func() bool, isModule func() Answer) Path {
	return Path{isPackage: inParentZip() && isModule() == No}
}
