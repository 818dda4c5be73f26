"""The web console: every flow in headless Chromium on three nodes, and who may do what.

With --gate or TEST_ALL_LOOKS=1 every page is also checked in the dark theme at a phone's width.
TEST_SCREENSHOTS=DIRECTORY keeps a picture of each.
"""
