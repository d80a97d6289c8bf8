// Package released runs the tests of earlier releases against the library and the CLI of the working tree. It finds the
// changes of behaviour that a comparison of signatures and stored data cannot see.
//
//	make released
//	make released ARGS="-run TestReleases/b93cd91c/examples.ledger"
//	make released ARGS="-run TestReleases/748c820b/internal.checks.e2e -released.run TestForget"
//
// TestReleases takes these tests of each release from git, with that release's examples and pages:
//
//   - All tests under examples.
//   - The tests of internal/checks/docs, which follow the tutorial and the guides.
//   - The Example functions of public packages.
//   - Any other test that reaches a region of code that a page quotes.
//
// From the latest release, it also takes the tests of behaviour: the laws, internal/checks/e2e, and the tests of saga,
// aggregate and projection and of their public subpackages.
//
// It leaves out a test that needs the library's internals or another module, or that does not use the library.
// It runs a test that two releases share once, and the examples' sweeps named TestKill only from DAYBOOK_TEST_SCALE=0.1.
// With -v, it names each test that it leaves out, and the reason.
//
// No statement of a test is changed. The declarations that no selected test reaches are blanked, so lines keep their
// numbers. A test that was part of the package that it tests is compiled outside it, and imports it with a dot. The
// release's internal/testkit comes along under another import path, with the internal packages that it imports. The
// internal packages of the working tree can therefore move and change freely, except for the few that obstacles_test.go
// shares with the tests of behaviour.
//
// TestChangedLibraryFails and TestChangedRuleOfSagasFails plant faults in a copy of the library, and require that a
// selected test fails.
//
// TestPrograms runs testdata/programs, which an upgrade once broke. They must pass with the release for which they were
// written, and with the working tree. There, testdata/today adds tests of the warnings that they now get.
// TestProgramsWithEffects does the same for testdata/effects, which were written for 748c820b.
//
// A test that fails here shows a break: correct the library. Only if the release's result was wrong, list the test in
// differences_test.go.
package released
