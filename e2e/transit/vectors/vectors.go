// Package vectors pins the version of Project Wycheproof's test vectors. They are large, so they
// have a module of their own.
package vectors

import _ "github.com/c2sp/wycheproof" // the tests read its files from the module cache
