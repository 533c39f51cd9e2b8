package machine

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// This file lists where the tools of data science and Python packaging keep logins, according to their source code. The
// lists extend those of names.go, and have the same form.

const (
	// optionalLoginFiles and optionalLoginDirs are logins that their programs open even if they need none, and that may be empty.
	optionalLoginFiles = `huggingface/token .huggingface/token stored_tokens notebook_secret`
	optionalLoginDirs  = `jupyter/runtime profile_default/security`

	loginFiles = optionalLoginFiles + ` kaggle.json .kaggle/access_token .kaggle/access_token.txt dagshub/tokens .databrickscfg
		.databricks/token-cache.json .comet.config .modal.toml .cdsapirc .streamlit/secrets.toml .lightning/code-tools.json
		.dbt/dbt_cloud.yml credential_cache_v1.json credential_cache_v2.json gdrive-user-credentials.json
		jupyter_cookie_secret notebook_cookie_secret pypoetry/auth.toml .anaconda/keyring`

	loginDirs = optionalLoginDirs + ` .modelscope/credentials uv/credentials pyx/credentials python_keyring pydrive2fs
		databricks-sdk-py/oauth .config/binstar anaconda-client/tokens .mamba/auth`

	// loginSettings hold a login only for some users, so their contents decide. See hasUnknownSetting.
	loginSettings = `wandb/settings clearml.conf trains.conf dvc/config .dvc/config .dvc/config.local .prefect/profiles.toml
		jupyter_server_config.json jupyter_notebook_config.json openml/config .openml/config .snowsql/config
		snowflake/connections.toml .snowflake/connections.toml snowflake/config.toml .snowflake/config.toml .dbt/profiles.yml
		roboflow/config.json ultralytics/settings.json ultralytics/settings.yaml uv.toml pdm.toml .pdm.toml pdm/config.toml
		hatch/config.toml condarc .condarc .mambarc .anaconda/config.toml pip.conf pip.ini pypoetry/config.toml poetry.toml
		pixi/config.toml .pixi/config.toml profiles.yml jupyter_server_config.py jupyter_notebook_config.py jupyter_lab_config.py`
)

var optionalFiles, optionalDirs = newNameSet(optionalLoginFiles), newNameSet(optionalLoginDirs)

var toolSettingsFiles = newNameSet(loginSettings)

// harmlessKeyEndings are the last words of the settings in loginSettings that are known to hold no login.
var harmlessKeyEndings = strings.Fields(`url urls uri index indexes links host hosts server servers registry mirrors channel channels alias http https
	dir dirs directory path paths prefix root home file cert bundle store verify provider backend method protocol
	name names user username email entity project team workspace account region role warehouse database dbname schema catalog profile target remote
	version versions python platform subdir uuid format type mode level priority strategy preference resolution prerelease downloads newer
	solver prompt package packages binary timeout port ip threads jobs size limit color bar editor shell license template source msg`)

// settingPattern matches a key and the beginning of its value in INI, TOML, YAML, JSON, HOCON or Python.
var settingPattern = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`([A-Za-z][\w.-]*)["']?[ \t]*[=:][ \t\[]*("[^"\n]*"|'[^'\n]*'|[^\s,{}\]]*)`)
})

// hasUnknownSetting reports whether the text of one of loginSettings may hold a login. Each tool has its own names for logins,
// and adds new ones. A file is therefore shared only if all of its values are trivial, or have keys that are known to be harmless.
func hasUnknownSetting(text string) bool {
	const maxTrivialLength = 3
	for line := range strings.Lines(strings.ToLower(text)) {
		if strings.HasPrefix(strings.TrimSpace(line), "#") {
			continue
		}
		for _, match := range settingPattern().FindAllStringSubmatch(line, -1) {
			key, value := match[1], strings.Trim(match[2], `"'`)
			isTrivial := len(value) <= maxTrivialLength && !strings.ContainsAny(value, "|>") || slices.Contains([]string{"true", "false", "null", "none"}, value)
			isReference := strings.HasPrefix(value, "$") || strings.HasPrefix(value, "{{") || value == "get_config()"
			isHarmless := strings.HasPrefix(value, "//") || slices.Contains(harmlessKeyEndings, key[strings.LastIndexAny(key, "._-")+1:])
			hasQuery := strings.Contains(value, "//") && strings.Contains(value, "?") // as a signed URL has
			if hasQuery || !isTrivial && !isReference && !isHarmless {
				return true
			}
		}
	}
	return false
}

// movedLogins lists the variables that move a login to a path whose name may not mark it as a secret. An entry is the
// name of a variable, followed by the path of the login below the variable's value.
const movedLogins = `HF_HOME/token HF_TOKEN_PATH NETRC KAGGLE_CONFIG_DIR/access_token DAGSHUB_CLIENT_TOKENS_CACHE DATABRICKS_CONFIG_FILE
	COMET_CONFIG CLEARML_CONFIG_FILE MODAL_CONFIG_PATH CDSAPI_RC WANDB_CREDENTIALS_FILE WANDB_IDENTITY_TOKEN_FILE
	LIGHTNING_CREDENTIAL_PATH MODELSCOPE_CREDENTIALS_PATH RATTLER_AUTH_FILE POETRY_CONFIG_DIR/auth.toml PYX_CREDENTIALS_DIR
	GOOGLE_APPLICATION_CREDENTIALS AWS_SHARED_CREDENTIALS_FILE KUBECONFIG PGPASSFILE`

// hideMovedLogins hides the logins that the variables name, unless the user has shared those very paths. It must be called
// after all flags have been applied.
func (s *projectRules) hideMovedLogins(vars *variables) {
	for entry := range strings.FieldsSeq(movedLogins) {
		name, below, _ := strings.Cut(entry, "/")
		if vars.get(name) == "" {
			continue
		}
		s.hideLogin(realPath(path.Join(s.absolute(vars.get(name)), below)))
	}
}

// hideLogin withholds a login, or makes it appear empty if it lies in a state path.
func (s *projectRules) hideLogin(at string) {
	_, err := os.Lstat(at)
	switch {
	case err != nil, s.isSharedByName(at), s.isTooBroad(at), isWithin(at, s.dir), hasSecretName(at, isDirectory(at)):
	case s.isState(at):
		s.emptyStatePaths[at] = true
	default:
		s.excluded[at] = true
	}
}

// isSharedByName reports whether the user has shared this very path, or everything.
func (s *projectRules) isSharedByName(at string) bool {
	return s.showAll || s.namedPathCounts[at] > 0 || s.areas[at]&namedReadOnly != 0
}

// isOptionalLogin reports whether a path is, or lies in, a login that its program does not need in order to work.
func isOptionalLogin(at string) bool {
	parts := strings.Split(at, "/")
	i := secretComponentIndex(parts, isDirectory(at))
	if i < 1 {
		return false
	}
	parent, name := foldName(parts[i-1]), foldName(parts[i])
	return optionalFiles.has(parent, name) || optionalDirs.has(parent, name)
}
