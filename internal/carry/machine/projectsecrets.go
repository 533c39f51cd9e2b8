package machine

import (
	"io"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// This file recognises the secrets that projects commonly hold. A file's mode says nothing, because a umask of 077 makes
// every file private. Source code is never a secret, because no command of its project would run without it.

var (
	sourceExtensions = strings.Fields(`.py .pyi .pyc .pyx .ipynb .r .js .mjs .cjs .jsx .ts .tsx .c .h .cc .cpp .hpp .go .rs .java .kt .scala .cs .swift
		.rb .pl .pm .php .lua .jl .sh .bash .tf .proto`)
	// secretExtensions are the extensions that a file with one of secretStems needs in order to count as a secret.
	secretExtensions = strings.Fields(`.yaml .yml .json .toml .ini .cfg .conf .properties .xml .txt .pickle .tfvars`)
	// secretStems are the names of secret files without their extensions, and with "_" in place of "-".
	secretStems = newNameSet(`secret secrets *_secret *_secrets client_secret* *_credentials creds *_creds gha_creds_* service_account* *_service_account serviceaccount*
		token api_token access_token auth_token api_key api_keys apikey *_api_key password *_password private_key *_private_key deploy_key
		vault_pass *_rsa *_ed25519 *_ecdsa`)
	// secretProjectFiles are secrets by their whole names.
	secretProjectFiles = newNameSet(`*.env *.secret *.secrets *.token *.tfstate *.tfstate.backup *.ovpn *.kubeconfig *.keytab .dev.vars
		terraform.tfvars *.auto.tfvars auth.json local.settings.json`)

	// publicNames match these patterns, but hold no secrets. Go reads go.env whenever it starts.
	publicNames = newNameSet(`go.env example.* sample.* template.* *.example.env *.sample.env makefile dockerfile build readme license`)
	// libraryDirs hold installed packages, whose files have such names for other reasons.
	libraryDirs = strings.Fields(`site-packages dist-packages node_modules`)
)

func isSourceCode(name string) bool { return slices.Contains(sourceExtensions, path.Ext(name)) }

// projectSecretIndex is like secretComponentIndex for the file at the end of a path, and for the rules of this file.
func projectSecretIndex(parts []string) int {
	last := len(parts) - 1
	name := foldName(parts[last])
	isInstalled := slices.ContainsFunc(parts, func(p string) bool { return slices.Contains(libraryDirs, p) })
	isSample := hasSampleExtension(name) || strings.Contains(name, ".example.") || strings.Contains(name, ".sample.")
	if isInstalled || isSample || isSourceCode(name) || publicNames.has("", name) {
		return -1
	}
	visibleName := strings.TrimPrefix(name, ".")
	stem, _, hasExtension := strings.Cut(visibleName, ".") // the stem of secrets.prod.yaml is secrets
	isSettings := !hasExtension || slices.Contains(secretExtensions, path.Ext(visibleName))
	switch {
	case isSettings && last > 0 && strings.TrimPrefix(foldName(parts[last-1]), ".") == "secrets":
		return last - 1
	case secretProjectFiles.has("", name), isSettings && secretStems.has("", strings.ReplaceAll(stem, "-", "_")):
		return last
	}
	return -1
}

// HasSecretName reports whether the name of a file, or of a directory in its slash-separated path, marks it as a secret.
func HasSecretName(at string) bool { return hasSecretName(at, false) }

// IsAutorunFile reports whether a machine may start a program automatically because of the file at a slash-separated path.
func IsAutorunFile(at string) bool { return autorunComponentIndex(strings.Split(at, "/"), false) >= 0 }

// IsSettingsFile reports whether the contents of the file at a slash-separated path decide if it is a secret.
func IsSettingsFile(at string) bool { return settingsFiles.hasFile(at) }

// HoldsSecret reports whether a settings file must be withheld because of its contents, or because it cannot be searched.
func HoldsSecret(at string, contents io.Reader) bool {
	text, err := io.ReadAll(io.LimitReader(contents, maxSettingsFileSize+1))
	return err != nil || len(text) > maxSettingsFileSize || textHoldsSecret(at, text)
}

func textHoldsSecret(at string, text []byte) bool {
	return HasSecret(text) || toolSettingsFiles.hasFile(at) && hasUnknownSetting(string(text))
}

// IsDataDir reports whether a directory is the data directory of any node, or a copy of one.
func IsDataDir(dir string) bool { return isDataDirAt(unix.AT_FDCWD, dir) }

// isDataDirAt is IsDataDir for a path that may be relative to the open directory base.
func isDataDirAt(base int, dir string) bool {
	for _, name := range []string{"incarnation", "identity"} {
		var st unix.Stat_t
		var err error = unix.EINTR
		for err == unix.EINTR {
			err = unix.Fstatat(base, dir+"/"+name, &st, unix.AT_SYMLINK_NOFOLLOW)
		}
		if err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
			return false
		}
	}
	return true
}
