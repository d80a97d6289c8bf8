// Package kits checks that the work of each test kit grows no faster than its scenario.
package kits
