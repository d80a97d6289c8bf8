// Package archtest tests the structure of the module: imports (rules.go), table ownership (tables_test.go), package
// size and unwanted text. A package without an import rule fails, and so does a table without an owner.
package archtest
