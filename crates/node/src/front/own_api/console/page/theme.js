// Sets the light or dark theme, by the system's setting or the user's choice. This is not a module, so that it runs
// before the page is drawn.

(() => {
  const STORED = 'raftmap-theme';
  const THEMES = ['system', 'light', 'dark'];
  let theme = localStorage.getItem(STORED);
  if (!THEMES.includes(theme)) theme = 'system';

  function show() {
    document.documentElement.dataset.theme = theme;
    const button = document.getElementById('theme');
    if (!button) return;
    const label = `Theme: ${theme}`;
    button.setAttribute('aria-label', label);
    button.title = `${label} (t)`;
  }

  show();
  document.addEventListener('DOMContentLoaded', () => {
    show();
    document.getElementById('theme').addEventListener('click', () => {
      theme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
      localStorage.setItem(STORED, theme);
      show();
      document.getElementById('announcer').textContent = `Theme: ${theme}`;
    });
  });
})();
