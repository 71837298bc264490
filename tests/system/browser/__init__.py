"""The pages of the console, in Chromium. ``make test-browser`` installs Playwright and runs these tests."""
