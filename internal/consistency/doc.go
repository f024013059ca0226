// Package consistency groups the packages through which nodes agree on content: the records that
// keep one content per version, the ages of versions, and the links between exported checksum trees.
//
// They supply the evidence about conflicts. Package content decides whether a node may store a file, package
// scrub which of two stored copies wins, and package writeonce what the archive keeps.
package consistency
