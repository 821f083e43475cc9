// Package cli extends cobra with grouped and validated flags, configuration from the environment
// and TOML files, logging, signal handling and exit codes.
//
// A command binds variables to flags, sets [Command.Run], and is executed by [Main]. A variable's
// value at the time of binding is the flag's default, so defaults stay in the packages that own the
// settings.
package cli
