// Package docs tests that README.md and the pages in docs agree with the code.
//
// A code block in a page can name its source in the line above it:
//
//	<!-- from: path/to/file.go#name -->
//
// The block must then equal that part of the file:
//
//   - In a Go file, the name selects the lines between the comments "// region name" and "// endregion". Regions with
//     the same name are joined by an empty line.
//   - A name that begins with Example selects the body of that function, without its output comment.
//   - In an SQL file, the name selects the CREATE TABLE statement of that table.
//   - Without a name, the block is the whole file, without region comments.
//
// To refresh the blocks after changing their sources, run:
//
//	go test ./internal/checks/docs -run TestSnippets -update
//
// The pages of docs/tutorial are their own source. TestTutorial saves each Go block and applies each diff block to the
// last file that the paragraph above it names. It runs each sh block, and compares the output with the next text block.
//
// The tests also check that all other Go blocks parse, and that the files, headings and tests to which a page refers
// exist.
package docs
