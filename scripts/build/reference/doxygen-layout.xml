<!-- Links to the manual, and puts the header's conventions and functions before its constants. -->
<doxygenlayout version="1.0">
  <navindex>
    <tab type="mainpage" title="Overview"/>
    <tab type="user" url="fencelock_8h.html" title="fencelock.h"/>
    <tab type="user" url="../../languages/c.html" title="Manual"/>
  </navindex>
  <class>
    <detaileddescription/>
    <memberdecl><publicattributes/></memberdecl>
    <memberdef><variables/></memberdef>
  </class>
  <file>
    <detaileddescription/>
    <memberdecl><functions/><classes/><typedefs/><defines/></memberdecl>
    <memberdef><functions/><typedefs/><defines/></memberdef>
  </file>
</doxygenlayout>
