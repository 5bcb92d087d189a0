// Points the toolbar's link to the manual. TypeDoc can't make a configured link relative to each page.
for (const link of document.querySelectorAll('#tsd-toolbar-links a[href="#"], #tsd-sidebar-links a[href="#"]')) {
    link.href = `${document.documentElement.dataset.base}../../languages/node.html`;
}
