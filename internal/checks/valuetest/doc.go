// Package valuetest holds only tests. They pass common Go values through every place where Daybook stores a user's value.
package valuetest
