package top

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"

	"github.com/filchsched/filch/cmd/filch/internal/render"
	"github.com/filchsched/filch/internal/control"
)

// topModel is the Bubble Tea model that holds the state of "filch top".
type topModel struct {
	ctx           context.Context // the parent context of all requests
	client        *control.Client
	cluster       clusterState
	width, height int // 0 until the terminal has reported its size

	screen          screenState
	backStack       []screenState        // the screens to which Esc returns, most recent last
	sortOrders      map[string]sortOrder // by panel name
	isEditingFilter bool                 // keys edit the filter of the current screen
	pendingAction   *topAction           // the action that awaits confirmation, or nil
	statusMessage   string               // shown in the footer until the next key
}

// A tickMsg delivers the current time once a second, so that displayed ages advance even if the node does not answer.
type tickMsg time.Time

func nextTick() tea.Cmd {
	return tea.Tick(time.Second, func(now time.Time) tea.Msg { return tickMsg(now) })
}

// Init implements tea.Model. It starts the ticks.
func (m topModel) Init() tea.Cmd { return nextTick() }

// Update implements tea.Model. It handles keys, changes of the window size, ticks and responses from the node.
func (m topModel) Update(msg tea.Msg) (tea.Model, tea.Cmd) {
	var next tea.Cmd
	switch msg := msg.(type) {
	case tea.KeyPressMsg:
		next = m.handleKey(msg.String())
	case tea.WindowSizeMsg:
		m.width, m.height = msg.Width, msg.Height
	case tickMsg:
		m.cluster.now = time.Time(msg)
		next = tea.Batch(nextTick(), m.refreshDetail())
	case actionResultMsg:
		m.statusMessage = string(msg)
	case clusterUpdateMsg:
		msg(&m.cluster)
	case detailResult:
		m.screen.storeDetail(msg)
		for i := range m.backStack {
			m.backStack[i].storeDetail(msg)
		}
	}
	return m, next
}

func (m *topModel) handleKey(key string) tea.Cmd {
	m.statusMessage = ""
	switch {
	case key == "ctrl+c":
		return tea.Quit
	case m.pendingAction != nil:
		return m.handleConfirmation(key)
	case m.isEditingFilter:
		m.handleFilterKey(key)
		return m.refreshDetail()
	}
	panels := m.panels()
	switch key {
	case "q":
		return tea.Quit
	case "esc", "left", "h", "backspace":
		m.goBack()
	case "enter", "right", "l":
		if _, row := m.selectedRow(panels); row != nil && row.detailScreen != nil {
			m.backStack, m.screen = append(m.backStack, m.screen), *row.detailScreen
		}
	case "/":
		m.isEditingFilter = m.screen.kind != screenOutput
	case "s", "r":
		m.changeSortOrder(panels, key == "r")
	case "tab":
		m.selectNextPanel(panels)
	case "f", "n":
		m.screen.nextStateFilterOrPage(key)
	default:
		if _, row := m.selectedRow(panels); !m.moveSelection(panels, key) && row != nil {
			m.pendingAction, m.statusMessage = m.actionForKey(row, key)
		}
	}
	return m.refreshDetail()
}

// goBack handles Esc. It clears the filter if there is one, or else returns to the previous screen, or else clears the
// selection.
func (m *topModel) goBack() {
	switch last := len(m.backStack) - 1; {
	case m.screen.filter != "":
		m.screen.filter = ""
	case last >= 0:
		m.screen, m.backStack = m.backStack[last], m.backStack[:last]
	default:
		m.screen.selectedRowID = ""
	}
}

// maxFilterLength is the maximum length of a filter, in bytes.
const maxFilterLength = 200

func (m *topModel) handleFilterKey(key string) {
	letters := []rune(m.screen.filter)
	switch {
	case key == "esc":
		m.isEditingFilter, m.screen.filter = false, ""
	case key == "enter":
		m.isEditingFilter = false
	case key == "backspace":
		m.screen.filter = string(letters[:max(0, len(letters)-1)])
	case len(m.screen.filter) >= maxFilterLength:
	case key == "space":
		m.screen.filter += " "
	case len([]rune(key)) == 1:
		m.screen.filter += render.Sanitize(key)
	}
}

// panels returns the panels of the current screen, filtered and sorted.
func (m *topModel) panels() []panel {
	width, _ := m.size()
	panels := m.cluster.panelsFor(&m.screen, width)
	filter := m.screen.filter
	if m.screen.kind == screenTasks {
		filter = "" // see refreshDetail
	}
	for i := range panels {
		panels[i].filterAndSort(filter, m.sortOrders[panels[i].name()])
	}
	return panels
}

// selectedRow returns the index of the panel with the selected row, and that row. It returns -1 and nil if no row is
// selected or the row has disappeared.
func (m *topModel) selectedRow(panels []panel) (int, *panelRow) {
	for i, p := range panels {
		if k := slices.IndexFunc(p.rows, func(r panelRow) bool { return r.id == m.screen.selectedRowID }); k >= 0 {
			return i, &p.rows[k]
		}
	}
	return -1, nil
}

// moveSelection moves the selection or scrolls a task's output. It reports whether key is a navigation key.
func (m *topModel) moveSelection(panels []panel, key string) bool {
	const all = 1 << 30
	width, height := m.size()
	step := map[string]int{
		"down": 1, "j": 1, "up": -1, "k": -1, "pgdown": height / 2, "space": height / 2, "pgup": -height / 2, "end": all, "G": all, "home": -all, "g": -all,
	}[key]
	var ids []string
	for _, p := range panels {
		for _, r := range p.rows {
			ids = append(ids, r.id)
		}
	}
	switch {
	case step == 0:
		return false
	case m.screen.kind == screenOutput:
		room := height - len(m.heading()) - 1
		m.screen.scrollOffset = max(0, min(m.screen.scrollOffset-step, len(m.screen.outputLines(width))-room))
	case len(ids) > 0:
		m.screen.selectedRowID = ids[max(0, min(slices.Index(ids, m.screen.selectedRowID)+step, len(ids)-1))]
	}
	return true
}

func (m *topModel) selectNextPanel(panels []panel) {
	at, _ := m.selectedRow(panels)
	for step := 1; step <= len(panels); step++ {
		if p := panels[(at+step)%len(panels)]; len(p.rows) > 0 {
			m.screen.selectedRowID = p.rows[0].id
			return
		}
	}
}

// changeSortOrder sorts the panel with the selected row by its next visible column, and restores the default order
// after the last column. If reverse is set, it reverses the current order instead.
func (m *topModel) changeSortOrder(panels []panel, reverse bool) {
	at, row := m.selectedRow(panels)
	if row == nil {
		m.statusMessage = "select a row first, with the arrow keys or Tab"
		return
	}
	p := &panels[at]
	s := m.sortOrders[p.name()]
	if reverse {
		s.reversed = !s.reversed
	} else {
		width, _ := m.size()
		_, widths := p.layoutColumns(width, sortOrder{})
		from := slices.IndexFunc(p.columns, func(c render.Column) bool { return c.Head == s.column }) + 1
		s = sortOrder{}
		if k := slices.IndexFunc(widths[from:], func(w int) bool { return w > 0 }); k >= 0 {
			s.column = p.columns[from+k].Head
		}
	}
	if m.sortOrders == nil {
		m.sortOrders = make(map[string]sortOrder)
	}
	m.sortOrders[p.name()] = s
}

func (m *topModel) size() (width, height int) { return cmp.Or(m.width, 80), cmp.Or(m.height, 24) }

// heading returns the lines above the tables.
func (m *topModel) heading() []string {
	width, _ := m.size()
	return append(m.cluster.headline(), m.screen.heading(width)...)
}

// footer returns the lines below the tables: a confirmation prompt, the filter being typed, a status message, or the
// available keys.
func (m *topModel) footer(panels []panel) []string {
	width, _ := m.size()
	switch {
	case m.pendingAction != nil:
		return m.pendingAction.promptLines(width)
	case m.isEditingFilter:
		return []string{"/" + m.screen.filter + render.Inverted.Apply(" ")}
	case m.statusMessage != "":
		return []string{render.Sanitize(m.statusMessage)}
	}
	_, row := m.selectedRow(panels)
	var keys []string
	offer := func(when bool, key, does string) {
		if when {
			keys = append(keys, render.Cyan.Apply(key)+" "+does)
		}
	}
	offer(true, "q", "quit")
	offer(m.screen.filter != "", "Esc", fmt.Sprintf("clear /%s", render.ShortenMiddle(m.screen.filter, render.PreferredNameWidth)))
	offer(m.screen.filter == "" && len(m.backStack) > 0, "Esc", "back")
	offer(m.screen.kind == screenOutput, "↑↓", "scroll")
	offer(m.screen.kind != screenOutput && row == nil, "↑↓", "choose")
	if row != nil && row.detailScreen != nil {
		offer(true, "Enter", string(row.detailScreen.kind))
	}
	offer(m.screen.kind == screenTasks, "f", "state")
	offer(m.screen.kind == screenTasks && (m.screen.detail.job.Next > 0 || m.screen.taskIndex > 0), "n", "next page")
	offer(row != nil && row.job != nil && row.job.Ended == nil, "x", "cancel")
	offer(row != nil && row.job != nil && row.job.Failed > row.job.Recovered, "R", "retry")
	offer(row != nil && row.task != nil && row.task.Ended == nil, "x", "cancel")
	offer(row != nil && row.task != nil && isRetryable(row.task), "R", "retry")
	offer(row != nil && row.node != nil, "c", "cordon")
	offer(row != nil && row.node != nil, "d", "drain")
	offer(row != nil, "s", "sort")
	offer(row != nil, "r", "reverse")
	offer(len(panels) > 1, "Tab", "table")
	offer(m.screen.kind != screenOutput, "/", "find")
	return []string{strings.Join(keys, "  ")}
}

// screenLines returns all lines to display, fitted to the size of the terminal.
func (m *topModel) screenLines() []string {
	width, height := m.size()
	panels := m.panels()
	lines, footer := m.heading(), m.footer(panels)
	// Reserve only one line for the footer. A two-line prompt covers the line above it, so that the rows do not move.
	room := max(0, height-len(lines)-1)
	if m.screen.kind == screenOutput {
		all := m.screen.outputLines(width)
		end := max(min(room, len(all)), len(all)-m.screen.scrollOffset)
		lines = append(lines, all[max(0, end-room):end]...)
	} else {
		lines = append(lines, drawPanels(panels, width, room, m.screen.selectedRowID, m.sortOrders)...)
	}
	above := max(0, height-len(footer))
	lines = append(append(lines, make([]string, above)...)[:above], footer...)
	for i, line := range lines {
		if ansi.StringWidth(line) > width {
			lines[i] = render.TruncateLine(line, width)
		}
	}
	return lines
}

// View implements tea.Model.
func (m topModel) View() tea.View {
	v := tea.NewView(strings.Join(m.screenLines(), "\n"))
	v.AltScreen = true
	return v
}
