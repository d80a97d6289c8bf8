// Package released runs the tests of earlier releases against the library and the CLI of the working tree. It finds the
// changes of behaviour that a comparison of signatures and stored data cannot see.
//
//	make released
//	make released ARGS="-v -run TestReleases/b93cd91c/examples.ledger"
//
// TestReleases takes these tests of each release from git, with that release's examples and pages:
//
//   - All tests under examples.
//   - The tests of internal/checks/docs, which follow the tutorial and the guides.
//   - The Example functions of public packages.
//   - Any other test that reaches a region of code that a page quotes.
//
// It leaves out a test that needs the library's internals or another module, or that does not use the library.
// It runs a package that two releases share once, and the sweeps named TestKill only from DAYBOOK_TEST_SCALE=0.1. With
// -v, it names each test that it leaves out, and the reason.
//
// No statement of a test is changed. The declarations that no selected test reaches are blanked, so lines keep their
// numbers. The release's internal/testkit comes along under another import path, with the internal packages that it
// imports. The internal packages of the working tree can therefore move and change freely.
//
// TestPrograms runs testdata/programs, which an upgrade once broke. They must pass with the release for which they were
// written, and with the working tree. There, testdata/today adds tests of the warnings that they now get.
//
// A test that fails here shows a break: correct the library. Only if the release's result was wrong, list the test in
// differences_test.go.
package released
